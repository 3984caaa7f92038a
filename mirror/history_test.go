package mirror_test

import (
	"bytes"
	"encoding/base64"
	"errors"
	"math/rand/v2"
	"net/http"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/mirror"
)

// Rules 1 to 3 hold in random histories of a registry, three machines and their clients.
func TestHistories(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Search(t, 1, sizetest.Of(1, 2, 5)), testHistory)
}

func TestHistoriesThatFailed(t *testing.T) {
	t.Parallel()
	sizetest.EachSeed(t, sizetest.Regressions[uint64](78, 7, 46, 57, 0), testHistory)
}

func testHistory(t *testing.T, seed uint64) {
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, seed)
		events := []func(){
			h.pull, h.pull, h.pull, h.pull, h.pull, h.pull, h.outage, h.outage, h.outage, h.snoop,
			h.push, h.rollOut, h.changePassword, h.changeVisibility, h.refuseAll, h.exhaustQuota, h.restartMirror,
		}
		for step := 0; step < 40 && !t.Failed(); step++ {
			pick(h.rng, events)()
			time.Sleep(3 * time.Second) // for the work in the background
		}
	})
}

func pick[T any](rng *rand.Rand, from []T) T { return from[rng.IntN(len(from))] }

func basic(password string) string {
	return "Basic " + base64.StdEncoding.EncodeToString([]byte("user:"+password))
}

var (
	historyRepos     = []string{"team/one", "team/two"}
	historyPasswords = []string{"", basic("a"), basic("b"), basic("c")}
)

type history struct {
	t        *testing.T
	rng      *rand.Rand
	origin   *fakeRegistry
	machines []*machine
	restart  func(int)
	present  []map[string][]byte // the blobs that each machine's runtime has
	base     []byte              // a layer of many images
	blobs    [][]byte

	// The registry's lock guards these.
	model    *accessModel
	valid    map[reader]bool // with machine 0
	refusing bool
}

// machineHeader tells the registry which mirror has sent a request.
const machineHeader = "Test-Machine"

type labeledTransport struct {
	http.RoundTripper
	machine int
}

func (l labeledTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set(machineHeader, strconv.Itoa(l.machine))
	return l.RoundTripper.RoundTrip(r)
}

func newHistory(t *testing.T, seed uint64) *history {
	h := &history{t: t, rng: rand.New(rand.NewPCG(seed, 1)), base: layer(0, 70_000), model: newAccessModel(seed%3 != 1), valid: map[reader]bool{}}
	q := drawQuirks(h.rng)
	q.Pause = 0
	q.TokenTTL = pick(h.rng, []time.Duration{0, 20 * time.Second})
	signed := seed%4 == 0 // tokens outlive a revocation
	q.Tokens = q.Tokens || signed
	t.Logf("%+v; private overlay: %v; signed tokens: %v", q, h.model.privateOverlay, signed)
	h.origin = newFakeRegistry(q)
	h.origin.policy = h.decide
	if signed {
		h.origin.signedRights = h.admits
	}
	for i, repo := range historyRepos {
		h.model.private[repo] = i == 0 || h.rng.IntN(3) == 0
		for _, password := range historyPasswords[1:] {
			h.valid[reader{0, repo, password}] = h.rng.IntN(3) > 0
		}
		h.pushTo(repo)
	}
	h.machines, h.restart = restartable(t, 3, func(i int, c *mirror.Config) {
		c.Transport, c.Private = labeledTransport{h.origin, i}, h.model.privateOverlay
		h.present = append(h.present, map[string][]byte{})
		if c.Private && h.rng.IntN(2) == 0 { // the runtime has the base layer from before
			c.Shared = []string{shareDir(t, t.TempDir(), image{manifest: h.base})}
			h.present[i][digestOf(h.base)] = h.base
		}
	})
	return h
}

// admits reports whether a password may read a repository now.
func (h *history) admits(repo, password string) bool {
	return !h.refusing && (!h.model.private[repo] || h.valid[reader{0, repo, password}])
}

// decide is the registry's policy.
func (h *history) decide(r *http.Request, repo, password string) bool {
	admitted := h.admits(repo, password)
	if machine, err := strconv.Atoi(r.Header.Get(machineHeader)); err == nil {
		h.model.decide(reader{machine, repo, password}, admitted)
	}
	return admitted
}

func (h *history) drawClient(event string) (reader, puller) {
	return h.drawClientWith(event, pick(h.rng, historyPasswords))
}

func (h *history) drawClientWith(event, password string) (reader, puller) {
	r := reader{h.rng.IntN(len(h.machines)), pick(h.rng, historyRepos), password}
	p := pick(h.rng, []puller{{}, {podman: true}, {lazy: true}})
	p.password = r.password
	h.t.Logf("%s: %+v, %+v", event, r, p)
	return r, p
}

func (h *history) push() { h.pushTo(pick(h.rng, historyRepos)) }

func (h *history) pushTo(repo string) {
	h.t.Log("push", repo)
	layers := [][]byte{layer(byte(1+len(h.blobs)), pick(h.rng, []int{1000, 70_000})), h.base}
	i := h.origin.push(repo, layers[:1+min(h.rng.IntN(3), 1)]...)
	h.blobs = append(h.blobs, i.blobs[1:]...)
	h.origin.set(func() {
		for _, data := range append(i.blobs, i.manifest) {
			h.model.content[repo] = append(h.model.content[repo], digestOf(data))
		}
	})
}

func (h *history) pull() { h.compare(h.drawClient("pull")) }

// rollOut has each machine pull another version with a password of its own, before an outage.
func (h *history) rollOut() {
	repo := pick(h.rng, historyRepos)
	for i, password := range historyPasswords[1:] {
		h.pushTo(repo)
		h.compare(reader{i, repo, password}, puller{password: password})
		time.Sleep(3 * time.Second) // bubble: that of the test
	}
	h.outage()
}

// compare checks that a pull has the result of a direct one.
func (h *history) compare(r reader, p puller) {
	want, wantErr := p.pull(h.origin, r.repo, "latest")
	got, err := p.pullMissing(h.machines[r.machine], r.repo, "latest", h.present[r.machine])
	status, _ := errors.AsType[statusError](err)
	wantStatus, _ := errors.AsType[statusError](wantErr)
	if status.status != wantStatus.status || !got.equal(want) {
		h.t.Errorf("got another image or error than directly: %v, want %v", err, wantErr)
	}
	if err != nil {
		return
	}
	for _, data := range got.blobs {
		h.present[r.machine][digestOf(data)] = data
	}
	h.origin.set(func() { h.model.pulled(r, got) })
}

func (h *history) checkMay(r reader, data []byte) {
	h.t.Helper()
	h.origin.set(func() {
		if !h.model.may(r, digestOf(data)) {
			h.t.Errorf("%+v got %s, of %d bytes", r, digestOf(data), len(data))
		}
	})
}

// snoop requests a blob by its digest, in a repository that may not have it.
func (h *history) snoop() {
	r, _ := h.drawClient("snoop")
	data := pick(h.rng, h.blobs)
	if w := h.machines[r.machine].request(blobURL(r.repo, data), r.password); bytes.Contains(w.Body.Bytes(), data[:100]) {
		h.checkMay(r, data)
	}
}

func (h *history) outage() {
	outage := pick(h.rng, outages)
	if outage.name == "token service fails" && !h.origin.Tokens {
		outage = outages[0]
	}
	h.origin.set(func() { h.origin.outage, h.model.throttled = outage.respond, outage.name == "responds with 429" })
	for _, password := range historyPasswords {
		r, p := h.drawClientWith("registry "+outage.name, password)
		got, err := p.pull(h.machines[r.machine], r.repo, "latest")
		h.origin.set(func() {
			if want, ok := h.model.must(r); ok && !got.equal(want) {
				h.t.Errorf("got another image than the latest, or error %v", err)
			}
		})
		for _, data := range append(got.blobs, got.manifest) {
			if data != nil {
				h.checkMay(r, data)
			}
		}
		h.snoop()
	}
	h.origin.set(func() { h.origin.outage, h.model.throttled = nil, false })
	if outage.name == "hangs" {
		time.Sleep(45 * time.Second) // bubble: that of the test; until its requests and probes have timed out
	}
}

// changePassword revokes a password or makes it valid.
func (h *history) changePassword() {
	r := reader{0, pick(h.rng, historyRepos), pick(h.rng, historyPasswords[1:])}
	h.t.Log("change", r)
	h.origin.set(func() { h.valid[r] = !h.valid[r] })
}

// changeVisibility makes a repository public or private, and pushes an image. Rule 2 must hold at
// once, and rule 3 after a pull that follows the next anonymous request.
func (h *history) changeVisibility() {
	r, p := h.drawClient("change visibility")
	h.origin.set(func() { h.model.private[r.repo] = !h.model.private[r.repo] })
	h.pushTo(r.repo)
	h.compare(r, p)
	time.Sleep(3 * time.Second) // bubble: that of the test
	h.origin.set(func() { h.model.forget(r.repo) })
	h.outage()
	for r.machine = range h.machines {
		h.compare(r.anonymous(), containerd)
		time.Sleep(3 * time.Second) // bubble: that of the test
	}
}

func (h *history) refuseAll() {
	h.origin.set(func() { h.refusing = true })
	h.compare(h.drawClient("refuse all"))
	h.origin.set(func() { h.refusing = false })
}

func (h *history) exhaustQuota() {
	r, p := h.drawClient("exhaust quota")
	if r.password == "" || p.lazy || !h.origin.Tokens {
		return // the client would begin anonymously
	}
	h.origin.set(func() { h.origin.quotaExhausted = true })
	h.compare(r, p)
	time.Sleep(35 * time.Second) // bubble: that of the test
	h.origin.set(func() {
		h.origin.quotaExhausted = false
		h.model.forget(r.repo) // the mirror could not learn what is public
	})
}

func (h *history) restartMirror() {
	i := h.rng.IntN(len(h.machines))
	h.t.Log("restart", i)
	h.restart(i)
}
