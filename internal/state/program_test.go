package state

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/state/token"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
)

// The model of a directory is the secret of its last successful start or rotation.
func TestProgramMatchesModel(t *testing.T) {
	tokens := []token.Token{
		{Network: "n", Secrets: []string{"first secret, 16+"}, Seeds: []string{"a"}},
		{Network: "n", Secrets: []string{"first secret, 16+"}, Seeds: []string{"b"}},
		{Network: "n", Secrets: []string{"second secret, 16+"}, Seeds: []string{"a"}},
	}
	for _, seed := range sizetest.Search(t, 0, 10) {
		random := rand.New(rand.NewPCG(seed, 0))
		dir := t.TempDir()
		var secret, lastToken string
		for step := range 10 {
			r := Request{Dir: dir, Create: random.IntN(3) == 0, Network: "n", DefaultNetwork: "n"}
			want, ok := secret, secret != "" || r.Create
			if i := random.IntN(len(tokens) + 2); i < len(tokens) {
				r.Token = tokens[i].Encode()
				want = cmp.Or(secret, tokens[i].Secrets[0])
				ok = want == tokens[i].Secrets[0] || r.Token == lastToken
			}
			p, err := OpenProgram(r)
			if (err == nil) != ok {
				t.Fatalf("seed %d, step %d: got %v, want success: %v", seed, step, err, ok)
			}
			if !ok {
				continue
			}
			got := p.Overlay.Secrets[0]
			if got != cmp.Or(want, got) || p.Member != (secret != "") {
				t.Fatalf("seed %d, step %d: secret %q, want %q; member: %v", seed, step, got, want, p.Member)
			}
			if joined := random.IntN(2) == 0; joined {
				secret, lastToken = got, cmp.Or(r.Token, lastToken)
				err = p.Commit(p.Overlay.Secrets)
				if random.IntN(4) == 0 {
					secret = fmt.Sprint("rotated in step ", step)
					err = errors.Join(err, p.SaveSecrets([]string{secret}))
				}
			}
			if err := errors.Join(err, p.Close()); err != nil {
				t.Fatal(err)
			}
		}
	}
}
