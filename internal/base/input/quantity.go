package input

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// integerPattern matches a decimal integer, optionally with underscores: 500_000.
var integerPattern = regexp.MustCompile(`^[-+]?\d+(_\d+)*$`)

// Integer validates a decimal integer and returns it without leading zeros or underscores, so that
// all parsers agree on its value: people read 0120 as 120, but Go and YAML read it as octal.
func Integer(text string) (string, error) {
	text = strings.TrimSpace(text)
	if !integerPattern.MatchString(text) {
		return "", fmt.Errorf("%q is not an integer: want only decimal digits, such as 160", text)
	}
	digits := strings.ReplaceAll(strings.TrimPrefix(text, "+"), "_", "")
	sign := ""
	if digits[0] == '-' {
		sign, digits = "-", digits[1:]
	}
	if digits = strings.TrimLeft(digits, "0"); digits == "" {
		return "0", nil
	}
	return sign + digits, nil
}

// Signed converts a result of Integer or Size, which must fit a signed integer of the given bits.
func Signed(digits string, bits int) (int64, error) {
	n, err := strconv.ParseInt(digits, 10, bits)
	if err != nil {
		return 0, fmt.Errorf("%s is out of range: the limit on this system is %d", digits, n)
	}
	return n, nil
}

// Float parses a finite decimal floating-point number.
func Float(text string) (float64, error) {
	text = strings.TrimSpace(text)
	v, err := strconv.ParseFloat(text, 64)
	if err != nil || strings.ContainsAny(text, "xXpPnNiI_") { // ParseFloat would accept hex, NaN and Inf
		return 0, fmt.Errorf("%q is not a number: want a value such as 12 or 0.5", text)
	}
	return v, nil
}

// daysPattern matches a duration that begins with a number of days.
var daysPattern = regexp.MustCompile(`^([-+]?)(\d+(?:\.\d*)?)d(.*)$`)

// Duration parses a duration as time.ParseDuration does, but also accepts days: 1d, 1d12h.
func Duration(text string) (time.Duration, error) {
	bare := strings.Join(strings.Fields(text), "")
	var before time.Duration
	sign := ""
	if m := daysPattern.FindStringSubmatch(bare); m != nil {
		n, err := strconv.ParseFloat(m[2], 64)
		if err != nil || n > 36500 {
			return 0, fmt.Errorf("%q is longer than a hundred years", text)
		}
		sign, before, bare = m[1], time.Duration(n*24*float64(time.Hour)), m[3]
		if bare == "" {
			bare = "0"
		}
	}
	d, err := time.ParseDuration(bare)
	if err != nil || (before > 0 && d < 0) {
		return 0, fmt.Errorf("%q is not a duration: want a value such as 30s, 5m, 1h30m or 1d", text)
	}
	d += before
	if sign == "-" {
		d = -d
	}
	return d, nil
}

// sizePattern matches a number followed by a unit: 20GiB, 1.5 GB, 512Mi, 100k.
var sizePattern = regexp.MustCompile(`(?i)^(\d+(?:\.\d+)?) *(?:([kmgtp])(i?)b?|b)$`)

// Size parses a number of bytes with an optional unit, and returns it as Integer does. As in
// Kubernetes, units with an i (KiB, Mi) are powers of 1024, and the others (kB, M) powers of 1000.
func Size(text string) (string, error) {
	if digits, err := Integer(text); err == nil {
		return digits, nil
	}
	m := sizePattern.FindStringSubmatch(strings.TrimSpace(text))
	if m == nil {
		return "", fmt.Errorf("%q is not a size: want a number of bytes, or a value such as 20GiB or 500MB", text)
	}
	size, _ := strconv.ParseFloat(m[1], 64) // At worst it is infinite.
	if base := 1000.0; m[2] != "" {
		if m[3] != "" {
			base = 1024
		}
		size *= math.Pow(base, float64(1+strings.Index("kmgtp", strings.ToLower(m[2]))))
	}
	if size >= 1<<62 {
		return "", fmt.Errorf("%q is too large", text)
	}
	return strconv.FormatFloat(math.Round(size), 'f', 0, 64), nil
}

// Bool parses true and false in the spellings of Go and of YAML.
func Bool(text string) (bool, error) {
	switch word := strings.ToLower(strings.TrimSpace(text)); word {
	case "yes", "on":
		return true, nil
	case "no", "off":
		return false, nil
	default:
		b, err := strconv.ParseBool(word)
		if err != nil {
			return false, fmt.Errorf("%q: want true or false", text)
		}
		return b, nil
	}
}
