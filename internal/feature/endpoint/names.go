package endpoint

import (
	"fmt"
	"slices"
	"strings"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// maxName is the length limit of a service name, which is that of a DNS name.
const maxName = 253

// CanonicalName returns a service name in lower case, or an error if it is invalid.
func CanonicalName(name string) (string, error) {
	invalid := func(c rune) bool {
		return (c < 'a' || c > 'z') && (c < 'A' || c > 'Z') && (c < '0' || c > '9') && c != '.' && c != '_' && c != '-'
	}
	if name == "" || len(name) > maxName || strings.ContainsFunc(name, invalid) {
		return "", fmt.Errorf("service name %.300q: want 1 to %d letters, digits, '.', '_' and '-'", name, maxName)
	}
	return strings.ToLower(name), nil
}

// EncodeNames encodes as many of the sorted names as fit in a message.
func EncodeNames(names []string) (b []byte) {
	for _, name := range names {
		if len(b)+len(name) >= wire.MaxPayload {
			break
		}
		b = append(append(b, name...), '\n')
	}
	return b
}

// DecodeNames returns the valid names in b, sorted and without duplicates.
func DecodeNames(b []byte) (names []string) {
	for name := range strings.SplitSeq(string(b), "\n") {
		if name, err := CanonicalName(name); err == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// MergeNames returns the union of two encoded lists.
func MergeNames(a, b []byte) ([]byte, error) {
	return EncodeNames(DecodeNames(slices.Concat(a, []byte{'\n'}, b))), nil
}
