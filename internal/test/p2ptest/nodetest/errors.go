package nodetest

import "strings"

// ErrorContains reports whether err is not nil and its text contains words.
func ErrorContains(err error, words string) bool {
	return err != nil && strings.Contains(err.Error(), words)
}

// ErrorOf returns the error of a call with two results.
func ErrorOf[T any](_ T, err error) error { return err }
