package token

import (
	"errors"
	"reflect"
	"regexp"
	"strings"
	"testing"
)

var example = Token{Network: "default", Secrets: []string{"ABCDEFGHIJKLMNOPQRSTUVWXYZ"}, Seeds: []string{"192.0.2.7:4160", "[2001:db8::7]:4160"}}

func TestInvitationKeepsTheFingerprint(t *testing.T) {
	invited := example
	invited.Signer[0] = 1
	invited.Invitation = "code"
	if got, err := Parse(invited.Encode()); err != nil || !reflect.DeepEqual(got, invited) || got.Fingerprint() != example.Fingerprint() {
		t.Errorf("%v, %v", got, err)
	}
}

func TestParseAcceptsPastedForms(t *testing.T) {
	word := example.Encode()
	if !regexp.MustCompile(`^[a-z0-9]+$`).MatchString(word) {
		t.Errorf("%s is not shell-safe", word)
	}
	for _, text := range []string{
		word, "tapestry daemon --join " + word + "\r\n", `{"token":"` + word + `"}`, strings.ToUpper(word), word[:70] + "\n  " + word[70:],
		"# the tapestry1 cluster\n" + word + "\n# end",
	} {
		if got, err := Parse(text); err != nil || !reflect.DeepEqual(got, example) {
			t.Errorf("%q: %v, %v", text, got, err)
		}
	}
}

func TestParseDetectsDamage(t *testing.T) {
	word := example.Encode()
	for i := len(prefix); i < len(word); i++ {
		other := "a"
		if word[i] == 'a' {
			other = "b"
		}
		for _, text := range []string{word[:i], word[:i] + word[i+1:], word[:i] + other + word[i+1:]} {
			if _, err := Parse(text); !errors.Is(err, ErrDamaged) {
				t.Errorf("%s: %v", text, err)
			}
		}
	}
	if _, err := Parse(word[1:]); !errors.Is(err, ErrNotToken) {
		t.Error(err)
	}
}

func TestRedact(t *testing.T) {
	if got := Redact(`unknown command "` + example.Encode() + `" at tapestry1`); got != `unknown command "[token]" at tapestry1` {
		t.Error(got)
	}
}

func FuzzParse(f *testing.F) {
	f.Add(example.Encode())
	f.Fuzz(func(t *testing.T, text string) {
		if got, err := Parse(text); err == nil {
			if again, err := Parse(got.Encode()); err != nil || !reflect.DeepEqual(again, got) {
				t.Errorf("%v became %v: %v", got, again, err)
			}
		}
	})
}
