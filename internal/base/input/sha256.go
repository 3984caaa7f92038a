package input

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"strings"
)

// SHA256 parses a SHA-256 digest: 64 hex digits, "sha256:" and those digits as in OCI, or "sha256-"
// and base64 as in Subresource Integrity.
func SHA256(text string) (sum [sha256.Size]byte, ok bool) {
	const name = "sha256"
	decode := hex.DecodeString
	if len(text) > len(name) && strings.EqualFold(text[:len(name)], name) {
		switch text[len(name)] {
		case ':':
		case '-':
			decode = decodeBase64
		default:
			return sum, false
		}
		text = text[len(name)+1:]
	}
	if len(text) > 2*len(sum) {
		return sum, false
	}
	b, err := decode(text)
	if err != nil || len(b) != len(sum) {
		return sum, false
	}
	return [sha256.Size]byte(b), true
}

// decodeBase64 accepts both alphabets, with or without padding.
func decodeBase64(text string) ([]byte, error) {
	encoding := base64.RawStdEncoding
	if strings.ContainsAny(text, "-_") {
		encoding = base64.RawURLEncoding
	}
	return encoding.DecodeString(strings.TrimSuffix(text, "="))
}
