// Package token encodes the invitation to a private overlay as one word
// (docs/operations/access.md).
package token

import (
	"bytes"
	"crypto/sha256"
	"encoding/base32"
	"encoding/hex"
	"errors"
	"regexp"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// prefix starts every token. The digit is the version of the format.
const prefix = "tapestry1"

const checksumSize = 4

// The fields of a token, which is encoded as a protobuf message followed by its checksum.
const (
	networkField protowire.Number = iota + 1
	secretField
	seedField
	signerField
	invitationField
)

var encoding = base32.NewEncoding("abcdefghijklmnopqrstuvwxyz234567").WithPadding(base32.NoPadding)

// A Token is all that a node needs to join a private overlay.
type Token struct {
	Network string
	Secrets []string
	Seeds   []string // in the forms of tapestry.ParseSeeds

	Signer     idspace.ID // of the key that signs the roster; zero if there is none
	Invitation string     // the code that admits a host to a locked overlay, if any
}

// Encode returns the token as a word of lower-case letters and digits.
func (t Token) Encode() string {
	var b []byte
	add := func(field protowire.Number, values ...string) {
		for _, v := range values {
			b = protowire.AppendString(protowire.AppendTag(b, field, protowire.BytesType), v)
		}
	}
	add(networkField, t.Network)
	add(secretField, t.Secrets...)
	add(seedField, t.Seeds...)
	if !t.Signer.IsZero() {
		add(signerField, string(t.Signer[:]))
	}
	if t.Invitation != "" {
		add(invitationField, t.Invitation)
	}
	return prefix + encoding.EncodeToString(append(b, checksum(b)...))
}

func checksum(b []byte) []byte {
	sum := sha256.Sum256(b)
	return sum[:checksumSize]
}

// Fingerprint identifies the token without revealing it. It covers only the fields that all
// releases know, so that a used token is still recognized after an upgrade.
func (t Token) Fingerprint() string {
	sum := sha256.Sum256([]byte(Token{Network: t.Network, Secrets: t.Secrets, Seeds: t.Seeds}.Encode()))
	return hex.EncodeToString(sum[:8])
}

// The errors of Parse. They never quote the text, which may contain a secret.
var (
	ErrNotToken = errors.New("not a token: want the word that tapestry invite prints, which starts with " + prefix)
	ErrDamaged  = errors.New("the token is truncated or mistyped: copy all of it from the output of tapestry invite")
)

var word = regexp.MustCompile(prefix + `[a-z0-9]*`)

// Parse decodes the token in text, which may be the whole output of tapestry invite. It ignores
// case and line breaks within the token.
func Parse(text string) (Token, error) {
	text = strings.ToLower(text)
	found := word.FindAllString(text, -1)
	if len(found) == 0 {
		return Token{}, ErrNotToken
	}
	for _, w := range append(found, word.FindString(strings.Join(strings.Fields(text), ""))) {
		if t, ok := decode(w[len(prefix):]); ok {
			return t, nil
		}
	}
	return Token{}, ErrDamaged
}

func decode(text string) (t Token, ok bool) {
	b, err := encoding.DecodeString(text)
	if err != nil || len(b) < checksumSize || encoding.EncodeToString(b) != text {
		return t, false
	}
	b, sum := b[:len(b)-checksumSize], b[len(b)-checksumSize:]
	if !bytes.Equal(sum, checksum(b)) {
		return t, false
	}
	for len(b) > 0 {
		field, kind, n := protowire.ConsumeField(b)
		if n < 0 || kind != protowire.BytesType {
			return t, false
		}
		value, _ := protowire.ConsumeString(b[protowire.SizeTag(field):n])
		switch b = b[n:]; field {
		case networkField:
			t.Network = value
		case secretField:
			t.Secrets = append(t.Secrets, value)
		case seedField:
			t.Seeds = append(t.Seeds, value)
		case signerField:
			if t.Signer, err = idspace.FromBytes([]byte(value)); err != nil {
				return t, false
			}
		case invitationField:
			t.Invitation = value
		}
	}
	return t, t.Network != "" && len(t.Secrets) > 0 && !slices.Contains(t.Secrets, "")
}

var anyToken = regexp.MustCompile(`(?i)` + prefix + `[a-z2-7]{24,}`)

// Redact removes tokens from a message that quotes the user's input.
func Redact(text string) string { return anyToken.ReplaceAllString(text, "[token]") }

// LooksLikeSecret reports whether text has the form of a generated secret, so that an error must
// not quote it.
func LooksLikeSecret(text string) bool {
	return len(text) >= 26 && (strings.Trim(text, "0123456789abcdef") == "" || strings.Trim(text, "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567") == "")
}
