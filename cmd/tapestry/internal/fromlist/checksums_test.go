package fromlist

import (
	"crypto/sha256"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/tapestry-dolr/tapestry"
)

func TestChecksumLines(t *testing.T) {
	sum, id := fmt.Sprintf("%x", sha256.Sum256([]byte("abc"))), strings.Repeat("1", 40)
	parse := func(text string) (guids []tapestry.GUID, invalid int) {
		synctest.Test(t, func(t *testing.T) {
			r := newLineReader(strings.NewReader(text), io.Discard, "-", chunkSize)
			guids, _, _ = r.next()
			invalid = r.invalid
		})
		return guids, invalid
	}
	g := tapestry.GUIDFromBytes([]byte("abc"))
	for _, name := range []string{"a.txt", "-", "a b", " ", "#1", "a#b", `"`, "caf\xe9", `a\nb`, id, sum, "x) = " + id} {
		for _, format := range []string{"%s  %s", "%s *%s", `\%s  %s`, "SHA256 (%[2]s) = %[1]s", `\SHA256 (%[2]s) = %[1]s`} {
			line := fmt.Sprintf(format, sum, name)
			got, invalid := parse(line + "\r\n" + strings.ToUpper(line))
			if !slices.Equal(got, []tapestry.GUID{g, g}) || invalid != 0 {
				t.Errorf("%q: %v, %d invalid", line, got, invalid)
			}
		}
	}
	if got, invalid := parse(sum + "\n"); !slices.Equal(got, []tapestry.GUID{g}) || invalid != 0 {
		t.Errorf("a bare SHA-256: %v, %d invalid", got, invalid)
	}
	for _, line := range []string{sum[1:] + "  a", sum + sum + "  a", "BLAKE3 (a) = " + sum} {
		if got, invalid := parse(line + "\n"); len(got) != 0 || invalid != 1 {
			t.Errorf("%q: %v, %d invalid", line, got, invalid)
		}
	}
}
