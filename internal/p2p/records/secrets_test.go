package records

import (
	"encoding/hex"
	"errors"
	"strings"
	"testing"
)

const oldSecret, newSecret = "0123456789abcdef", "fedcba9876543210"

func secretsOf(network string, secrets ...string) *Secrets {
	return must(NewSecrets(&SecretConfig{Secrets: secrets}, network))
}

func TestSecretsCheck(t *testing.T) {
	both := secretsOf("n", newSecret, oldSecret)
	for name, c := range map[string]struct {
		proofs []byte
		want   error
	}{
		"same secret":     {secretsOf("n", oldSecret).Proofs("peer"), nil},
		"one in common":   {both.Proofs("peer"), nil},
		"none":            {nil, ErrNoSecret},
		"other secret":    {secretsOf("n", newSecret).Proofs("peer"), ErrWrongSecret},
		"other network":   {secretsOf("m", oldSecret).Proofs("peer"), ErrWrongSecret},
		"other peer":      {both.Proofs("member"), ErrWrongSecret},
		"truncated":       {secretsOf("n", oldSecret).Proofs("peer")[:proofSize-1], ErrWrongSecret},
		"list of guesses": {append(make([]byte, proofSize), both.Proofs("peer")...), ErrWrongSecret},
	} {
		if err := secretsOf("n", oldSecret).Check(c.proofs, "peer"); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}

// The example of docs/protocol/README.md §4.10.
func TestSecretProofVector(t *testing.T) {
	if got, want := hex.EncodeToString(secretsOf("default", oldSecret).Proofs("peer")), "5646971b29a38b4caf4b8c64e2c66eda"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestCheckSecretsDoesNotQuote(t *testing.T) {
	for _, secrets := range [][]string{nil, {""}, {"hunter2"}, {oldSecret, newSecret, oldSecret + "x"}} {
		if err := CheckSecrets(secrets); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: %v", secrets, err)
		}
	}
}
