package daemon

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/peer"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/admission"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/internal/state"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

// An advisedHost is an operator that needs no working directory, so that several can run at once.
type advisedHost struct {
	operator
	dir      string
	stopJoin func()
}

func newAdvisedHost(t *testing.T) *advisedHost {
	h := &advisedHost{dir: t.TempDir()}
	listen := fmt.Sprint("/ip4/127.0.0.1/tcp/", must(ostest.FreePort())) // It stays across restarts.
	h.site = site{T: t, flags: map[string]any{
		"state": h.path("state"), "config": h.path(config.FileName), "listen": listen, "port_mapping": "false",
	}}
	t.Cleanup(h.stop)
	return h
}

func (h *advisedHost) path(name string) string { return filepath.Join(h.dir, name) }

// file saves a file, and returns its path.
func (h *advisedHost) file(name, text string) string {
	saveFile(h.T, h.path(name), text)
	return h.path(name)
}

// launch starts or restarts the daemon with the lines of a config file. It does not await the join.
func (h *advisedHost) launch(settings ...string) *advisedHost {
	h.Helper()
	h.stop()
	text := strings.Join(settings, "\n")
	if !strings.Contains(text, "private:") {
		text += "\nprivate: false"
	}
	h.file(config.FileName, text)
	d, err := h.start()
	if err != nil {
		h.Fatal(err)
	}
	ctx, cancel := context.WithCancel(h.Context())
	var join sync.WaitGroup
	join.Go(func() { _ = d.Join(ctx) }) // A failure shows in the conditions.
	h.d = d
	h.stopJoin = func() {
		cancel()
		join.Wait()
	}
	return h
}

// run is like launch, but awaits the join.
func (h *advisedHost) run(settings ...string) *advisedHost {
	h.Helper()
	h.launch(settings...).await("not_member", false)
	return h
}

func (h *advisedHost) reloadWith(settings ...string) {
	h.file(config.FileName, strings.Join(settings, "\n"))
	must(h.d.Reread())
}

// stop stops the daemon without leaving the overlay.
func (h *advisedHost) stop() {
	if h.d != nil {
		h.stopJoin()
		h.d.Close()
		h.d = nil
	}
}

func (h *advisedHost) wipe() {
	h.stop()
	h.flags["state"] = filepath.Join(h.TempDir(), "state")
}

// seed returns the setting with which others join this host.
func (h *advisedHost) seed() string { return "seed: " + h.d.Addrs()[0] }

// invite returns the setting with which others join this host's private overlay.
func (h *advisedHost) invite(q control.InviteRequest) string {
	q.Addresses = h.d.Addrs()
	return "join: " + must(h.d.api().Invite(h.Context(), q)).Token
}

// admit saves a certificate, and returns the settings that require one.
func (h *advisedHost) admit(serial uint64, validity time.Duration) string {
	var self peer.ID
	if h.d != nil {
		self = h.d.Peer()
	} else {
		self = must(peer.IDFromPrivateKey(must(state.CreateKey(h.path("state")))))
	}
	c := admission.Certificate{Network: tapestry.DefaultNetwork, Peer: self, Serial: serial, Until: time.Now().Add(validity)}
	return fmt.Sprintf("operator: %s\ncertificate_file: %s", testPeer(0), h.file("certificate", must(c.Sign(p2ptest.Key(1, 0)))))
}

func (h *advisedHost) publishMany(count int) {
	q := control.ObjectsRequest{App: "test"}
	for i := range count {
		q.GUIDs = append(q.GUIDs, tapestry.GUIDFromBytes(fmt.Append(nil, i)))
	}
	_, _ = h.d.api().PublishObjects(h.Context(), q) // A limit may refuse some.
}

// ended awaits the end of conditions.
func (h *advisedHost) ended(kinds ...string) {
	for _, kind := range kinds {
		h.await(kind, false)
	}
}

// An adviceCase causes conditions, checks their advice, follows it, and sees them end. Neither host
// has started yet.
type adviceCase func(a, b *advisedHost)

// runAdviceCases runs all cases at once, because they mostly wait for the daemons' timers.
func runAdviceCases(t *testing.T, cases map[string]adviceCase) {
	var all sync.WaitGroup
	for name, c := range cases {
		all.Go(func() {
			t.Run(name, func(t *testing.T) { c(newAdvisedHost(t), newAdvisedHost(t)) })
		})
	}
	all.Wait()
}

const certificateYear = 365 * 24 * time.Hour

// The cases omit conditions that take a minute to appear, such as seed_missing, or that need a NAT,
// many hosts or another release.
func TestAdviceAboutOtherHosts(t *testing.T) {
	runAdviceCases(t, map[string]adviceCase{
		"stopped seed": func(a, b *advisedHost) {
			seed := a.run().seed()
			a.stop()
			b.launch(seed)
			b.expect("not_member", "start another host")
			b.expect("join_failed", "check the seeds")
			a.run()
			b.ended("join_failed", "not_member")
		},
		"crashed neighbor": func(a, b *advisedHost) {
			b.run(a.run().seed())
			must(0, a.d.host.Close())
			b.expect("isolated", "check the network and the other nodes")
			b.expect("host_failed", "check that host")
			a.launch()
			b.ended("isolated", "host_failed")
		},
		"restart without neighbors": func(a, b *advisedHost) {
			b.run(a.run().seed()).seed()
			b.stop()
			a.launch()
			a.expect("alone", "start the other nodes")
			b.launch()
			a.ended("alone")
		},
		"stale secret": func(a, b *advisedHost) {
			b.launch(a.run("private: true").seed(), "secret_file: "+b.file("secret", tapestry.NewSecret()))
			b.expect("secret_refused", "tapestry invite")
			b.expect("seed_refused", "its secret")
			b.run(a.invite(control.InviteRequest{}))
			b.ended("secret_refused", "seed_refused", "join_failed")
		},
		"removed host": func(a, b *advisedHost) {
			must(a.run("private: true").d.api().LockOverlay(a.Context(), control.LockRequest{}))
			b.run(a.invite(control.InviteRequest{}))
			must(a.d.api().Remove(a.Context(), control.RemoveRequest{Hosts: []tapestry.Member{{ID: b.d.ID()}}, Force: true}))
			b.expect("removed", "a new state directory and a new invitation")
			b.wipe()
			b.run(a.invite(control.InviteRequest{})).ended("removed")
		},
		"canceled invitation": func(a, b *advisedHost) {
			must(a.run("private: true").d.api().LockOverlay(a.Context(), control.LockRequest{}))
			b.run(a.invite(control.InviteRequest{Stateless: true}))
			must(a.d.api().Cancel(a.Context(), control.CancelRequest{}))
			b.expect("invitation_canceled", "restart it with a new token")
			b.run(a.invite(control.InviteRequest{Stateless: true})).ended("invitation_canceled", "not_admitted")
		},
		"stopped signer": func(a, b *advisedHost) {
			must(a.run("private: true").d.api().LockOverlay(a.Context(), control.LockRequest{}))
			invitation := a.invite(control.InviteRequest{})
			a.stop()
			b.launch(invitation)
			b.expect("awaiting_admission", "start the signer")
			a.run("private: true")
			b.ended("awaiting_admission", "not_member")
		},
		"expiring certificate": func(a, _ *advisedHost) {
			a.run(a.admit(1, 24*time.Hour))
			a.expect("certificate_expiring", "with a new certificate")
			a.reloadWith(a.admit(2, certificateYear))
			a.ended("certificate_expiring")
		},
		"expired certificate": func(a, _ *advisedHost) {
			a.run(a.admit(1, certificateYear))
			for validity := 2 * time.Second; ; validity *= 2 { // A slow machine may miss it.
				a.admit(2, validity)
				if _, err := a.d.Reread(); err == nil || validity > time.Minute {
					break
				}
			}
			a.expect("certificate_expired", "with a new certificate")
			a.reloadWith(a.admit(3, certificateYear))
			a.ended("certificate_expired")
		},
		"revoked certificate": func(a, b *advisedHost) {
			seed := a.run(a.admit(1, certificateYear), "revoked_file: "+a.file("revoked", "2")).seed()
			b.launch(seed, b.admit(2, certificateYear))
			b.expect("certificate_refused", "with a new certificate")
			b.reloadWith(seed, b.admit(3, certificateYear))
			b.ended("certificate_refused", "not_member")
		},
		"copied key": func(a, b *advisedHost) {
			seed := newAdvisedHost(a.T).run().seed()
			a.run(seed)
			must(state.CreateKey(b.path("state")))
			b.file("state/key", string(must(os.ReadFile(a.path("state/key")))))
			b.launch(seed)
			a.expect("duplicate_key", "delete the key")
			a.stop()
			must(0, os.Remove(a.path("state/key")))
			a.run(seed).ended("duplicate_key")
		},
		"full store of pointers": func(a, b *advisedHost) {
			b.run(a.run("max_pointers: 10").seed()).publishMany(100)
			a.expect("pointer_store_full", "--max-pointers")
			a.run("max_pointers: 100000")
			b.publishMany(100)
			a.ended("pointer_store_full")
		},
		"lowered limit on pointers": func(a, b *advisedHost) {
			b.run(a.run().seed()).publishMany(2000)
			a.run("max_pointers: 10")
			b.expect("placement_refused", "limits on pointers")
			a.run("max_pointers: 100000")
			b.ended("placement_refused")
		},
	})
}
