package service_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// pair returns both ends of a new connection.
func pair(t *testing.T, d *service.Dialer, l net.Listener) (dialed, accepted net.Conn) {
	t.Helper()
	dialed = dial(t, d)
	accepted, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	return dialed, accepted
}

// expectReset checks that an idle connection fails between from and to.
func expectReset(t *testing.T, c net.Conn, from, to time.Duration) {
	t.Helper()
	began := time.Now()
	c.SetReadDeadline(began.Add(to + time.Minute))
	_, err := c.Read(make([]byte, 1))
	if took := time.Since(began); err == nil || errors.Is(err, io.EOF) || took < from || took > to {
		t.Errorf("error %v after %v, want a reset after %v to %v", err, took, from, to)
	}
}

func TestConnOutlastsOutagesWithinGrace(t *testing.T) {
	for _, mode := range []tapestry.Mode{tapestry.ModeServer, tapestry.ModeClient} {
		bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
			o.Add("near")
			server, client := o.Add("near"), o.Add("home", tapestry.WithMode(mode))
			l, d := listen(t, server), service.NewDialer(client)
			c, s := pair(t, d, l)
			go io.Copy(s, s)
			for i, outage := range []time.Duration{1, 9, 11, 29, 31, 60, 295, 295} {
				if i == 4 { // Connections need neither.
					l.Close()
					d.Close()
				}
				o.Partition([]*tapestry.Node{server, client}[i%2])
				time.AfterFunc(outage*time.Second, o.Heal)
				healed := time.Now().Add(outage * time.Second)
				sent, got := bytes.Repeat(fmt.Append(nil, "outage", i), 30_000), new(bytes.Buffer)
				go c.Write(sent)
				c.SetReadDeadline(healed.Add(5 * time.Second))
				if _, err := io.CopyN(got, c, int64(len(sent))); err != nil || !bytes.Equal(got.Bytes(), sent) {
					t.Fatalf("%v after an outage of %d s: %v", time.Since(healed), outage, err)
				}
				sleep(10 * time.Second)
			}
		})
	}
}

func TestGraceEndsConnAtBothEnds(t *testing.T) {
	const minute = time.Minute
	for name, c := range map[string]struct {
		dial           []service.DialOption
		listen         []service.ListenOption
		client, server time.Duration
	}{
		"default": {nil, nil, 5 * minute, 5 * minute},
		"none":    {[]service.DialOption{service.Grace(0)}, nil, 0, 0},
		"longer":  {[]service.DialOption{service.Grace(8 * minute)}, nil, 8 * minute, 8 * minute},
		"limited": {nil, []service.ListenOption{service.MaxGrace(minute)}, 5 * minute, minute},
	} {
		t.Run(name, func(t *testing.T) {
			bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
				l, client := listen(t, o.Add("near"), c.listen...), o.Add("home")
				dialed, accepted := pair(t, service.NewDialer(client, c.dial...), l)
				sleep(minute)
				o.Partition(client)
				var ends sync.WaitGroup
				ends.Go(func() { expectReset(t, dialed, c.client, c.client+3*time.Second) })
				expectReset(t, accepted, c.server, c.server+9*time.Second)
				ends.Wait()
			})
		})
	}
}

func TestRestartedPeerResetsConn(t *testing.T) {
	for side, name := range []string{"server", "client"} {
		for _, down := range []time.Duration{0, time.Minute} {
			t.Run(fmt.Sprint(name, down), func(t *testing.T) {
				bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
					o.Add("near")
					nodes := []*tapestry.Node{o.Add("near"), o.Add("home")}
					dialed, accepted := pair(t, service.NewDialer(nodes[1], service.Grace(time.Hour)), listen(t, nodes[0]))
					sleep(time.Second)
					o.Kill(nodes[side])
					sleep(down)
					o.Restart(nodes[side])
					expectReset(t, []net.Conn{dialed, accepted}[side], 0, 2*time.Second)
				})
			})
		}
	}
}

func TestClosedNodeResetsConn(t *testing.T) {
	for side := range 2 {
		bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
			nodes := []*tapestry.Node{o.Add("near"), o.Add("home")}
			dialed, accepted := pair(t, service.NewDialer(nodes[1]), listen(t, nodes[0]))
			nodes[side].Close()
			expectReset(t, []net.Conn{dialed, accepted}[side], 0, time.Second)
		})
	}
}

func TestExplicitGraceOverridesFailover(t *testing.T) {
	for _, own := range []bool{false, true} {
		bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
			near, other, client := o.Add("near"), o.Add("far"), o.Add("home")
			if own {
				other = client
			}
			go echo(listen(t, near))
			patient := service.NewDialer(client, service.Prefer("near"), service.Grace(2*time.Minute))
			kept, dropped := dial(t, patient), dial(t, service.NewDialer(client))
			go echo(listen(t, other))
			sleep(5 * time.Second)
			o.Partition(near)
			expectReset(t, dropped, 0, 13*time.Second)
			if err := exchange(dial(t, patient), []byte("elsewhere")); err != nil {
				t.Error(err)
			}
			time.AfterFunc(time.Minute, o.Heal)
			if err := exchange(kept, []byte("hello")); err != nil {
				t.Error(err)
			}
		})
	}
}

func TestExpelledPeerCannotResume(t *testing.T) {
	for side := range 2 {
		bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
			secret := tapestry.WithSecret(tapestry.NewSecret())
			nodes := []*tapestry.Node{o.Add("near", secret), o.Add("home", secret)}
			dialed, accepted := pair(t, service.NewDialer(nodes[1]), listen(t, nodes[0]))
			o.Partition(nodes[0])
			sleep(time.Minute)
			dialed.Write([]byte{1})
			accepted.Write([]byte{1})
			if err := nodes[side].SetSecrets(tapestry.NewSecret()); err != nil {
				t.Fatal(err)
			}
			o.Heal()
			expectReset(t, dialed, 0, 10*time.Second)
			expectReset(t, accepted, 0, 10*time.Second)
		})
	}
}

func TestShutdownDeliversWhatClientHasWritten(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		l, client := listen(t, o.Add("far")), o.Add("home")
		dialed, accepted := pair(t, service.NewDialer(client), l)
		o.Partition(client)
		dialed.Write(make([]byte, 60_000))
		dialed.Close()
		time.AfterFunc(3*time.Second, o.Heal)
		err := client.Shutdown(t.Context())
		if n, readErr := io.Copy(io.Discard, accepted); n != 60_000 || readErr != nil {
			t.Errorf("read %d bytes, %v; Shutdown: %v", n, readErr, err)
		}
	})
}

func TestThousandServicesShareOneStream(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		server, client := o.Add("near"), o.Add("home")
		count := sizetest.Of(100, 1000, 1000)
		var all sync.WaitGroup
		for i := range count {
			l, err := service.Listen(t.Context(), server, fmt.Sprint("s", i))
			if err != nil {
				t.Fatal(err)
			}
			go echo(l)
		}
		for i := range count {
			all.Go(func() {
				c, err := service.NewDialer(client).DialContext(t.Context(), "tcp", fmt.Sprint("s", i))
				if err == nil {
					err = exchange(c, []byte("hello"))
				}
				if err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		for _, c := range o.Host(client).Network().Conns() {
			if n := len(c.GetStreams()); n > 5 {
				t.Errorf("%d streams", n)
			}
		}
	})
}
