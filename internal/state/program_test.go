package state

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ipfs/go-datastore"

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
				err = p.Commit(t.Context(), p.Overlay.Secrets)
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

// A stalledStore blocks Close.
type stalledStore struct {
	datastore.Batching
	repaired chan struct{}
}

func (s stalledStore) Close() error {
	<-s.repaired
	return s.Batching.Close()
}

func TestStalledDiskKeepsTheDirectoryLocked(t *testing.T) {
	for _, stalled := range []string{"write", "datastore"} {
		dir := t.TempDir()
		synctest.Test(t, func(t *testing.T) {
			repaired := make(chan struct{})
			p := &Program{dir: dir, disk: newDiskWaiter()}
			var err error
			if p.unlock, err = Lock(dir); err != nil {
				t.Fatal(err)
			}
			if stalled == "datastore" {
				p.Store = stalledStore{datastore.NewMapDatastore(), repaired}
			} else if err := p.disk.do(func() error { <-repaired; return nil }); !errors.Is(err, errNoResponse) {
				t.Errorf("a stalled write: %v", err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			began := time.Now()
			if err := p.CloseWithin(ctx); !errors.Is(err, errNoResponse) || time.Since(began) > time.Second+diskGrace {
				t.Errorf("%s: %v after %v", stalled, err, time.Since(began))
			}
			if _, err := Lock(dir); !errors.Is(err, ErrLocked) {
				t.Errorf("%s: a second lock: %v", stalled, err)
			}
			close(repaired)
			synctest.Wait()
			if unlock, err := Lock(dir); err != nil || unlock() != nil {
				t.Errorf("%s: after the repair: %v", stalled, err)
			}
		})
	}
}
