// Package input parses text that people edit by hand or copy from other programs: lists with one
// entry per line, files with a single value, JSON, numbers and durations.
//
// It accepts UTF-8, UTF-16 after a byte-order mark (BOM), and all kinds of line ending.
// Lists may contain comments, blank lines, quotes and trailing separators.
//
// The package never guesses the meaning of ambiguous text. It returns an error that gives the file,
// the line, the value and the expected form. Invalid UTF-8, as written by older Windows programs,
// is decoded as U+FFFD, which is harmless in a comment and an error in a value.
package input
