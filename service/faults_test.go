package service_test

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

func TestExpelledReplicaGetsNoCalls(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		old, current := tapestry.NewSecret(), tapestry.NewSecret()
		both := tapestry.WithSecret(old, current)
		client, member := o.Add("home", both), o.Add("far", both)
		serveHTTP(t, member, "member")
		serveHTTP(t, o.Add("near", tapestry.WithSecret(old)), "expelled")
		d := service.NewDialer(client)
		if got := measure(t, d, 300*time.Millisecond); got["expelled"] < 50 {
			t.Fatalf("before the rotation: shares %v", got)
		}
		if err := errors.Join(client.SetSecrets(current), member.SetSecrets(current)); err != nil {
			t.Fatal(err)
		}
		for _, wait := range []time.Duration{10 * time.Millisecond, time.Minute} {
			sleep(wait)
			if got := measure(t, d, 100*time.Millisecond); got["expelled"] > 0 {
				t.Errorf("%v later: shares %v", wait, got)
			}
		}
	})
}

func TestReplicaThatNeverAcceptsIsAvoided(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		listen(t, o.Add("near"), service.Admit(func(context.Context, net.Conn) error {
			<-t.Context().Done()
			return t.Context().Err()
		}))
		go echo(listen(t, o.Add("far")))
		client := o.Add("home")
		began := time.Now()
		dial(t, service.NewDialer(client)).Close()
		if took := time.Since(began); took < 10*time.Second || took > 11*time.Second {
			t.Errorf("a dial without a deadline took %v", took)
		}
		d := service.NewDialer(client)
		for attempt := range 4 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			_, err := d.DialContext(ctx, "tcp", "weather")
			cancel()
			if (err == nil) != (attempt > 0) {
				t.Errorf("dial %d with a deadline: %v", attempt, err)
			}
		}
	})
}

func TestShutdownWaitsForRequestToOwnReplica(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		n := o.Add("home")
		go http.Serve(listen(t, n), http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			sleep(5 * time.Second)
			io.WriteString(w, "own")
		}))
		stopped := make(chan error)
		time.AfterFunc(time.Second, func() { stopped <- n.Shutdown(t.Context()) })
		by, err := request(&http.Client{Transport: service.NewDialer(n).Transport()}, http.MethodGet)
		if err := errors.Join(err, <-stopped); by != "own" || err != nil {
			t.Errorf("got %q, %v", by, err)
		}
		sleep(5 * time.Second)
	})
}

func TestOneClientCannotFillListener(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		go echo(listen(t, o.Add("near"), service.MaxConns(3), service.MaxConnsPerPeer(2)))
		greedy := service.NewDialer(o.Add("home"))
		first := dial(t, greedy)
		dial(t, greedy)
		if _, err := greedy.DialContext(t.Context(), "tcp", "weather"); err == nil {
			t.Error("a third connection was accepted")
		}
		dial(t, service.NewDialer(o.Add("home")))
		first.Close()
		sleep(time.Second)
		dial(t, greedy)
	})
}

// The client has no record of the replica, and so only the credentials in its hello.
func TestPinnedReplicaInPrivateOverlay(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		secret, asClient := tapestry.WithSecret(tapestry.NewSecret()), tapestry.WithMode(tapestry.ModeClient)
		for range 17 { // More than a lookup returns.
			listen(t, o.Add("home", secret))
		}
		genuine := o.Add("far", secret, asClient)
		go echo(listen(t, genuine))
		d := service.NewDialer(o.Add("home", secret, asClient), service.OnlyPeers(o.Host(genuine).ID()))
		if err := exchange(dial(t, d), []byte("hello")); err != nil {
			t.Error(err)
		}
	})
}

func TestPostIsResentOnlyIfUnread(t *testing.T) {
	for read := range int64(2) {
		bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
			l := listen(t, o.Add("near"))
			serveHTTP(t, o.Add("far"), "far")
			go func() {
				c, _ := l.Accept()
				sleep(time.Second)
				io.CopyN(io.Discard, c, read)
				c.Close()
			}()
			client := &http.Client{Transport: service.NewDialer(o.Add("home"), service.Prefer("near")).Transport()}
			resp, err := client.Post("http://weather/", "", strings.NewReader("body"))
			if err == nil {
				resp.Body.Close()
			}
			if (err == nil) != (read == 0) {
				t.Errorf("after the server has read %d bytes: %v", read, err)
			}
		})
	}
}

func TestPostInBacklogOfClosedListenerIsResent(t *testing.T) {
	bubble(t, func(t *testing.T, o *tapestrytest.Overlay) {
		l := listen(t, o.Add("near"))
		serveHTTP(t, o.Add("far"), "far")
		client := &http.Client{Transport: service.NewDialer(o.Add("home"), service.Prefer("near")).Transport()}
		time.AfterFunc(time.Second, func() { l.Close() })
		resp, err := client.Post("http://weather/", "", strings.NewReader("+body"))
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		if text, _ := io.ReadAll(resp.Body); string(text) != "far+body" {
			t.Errorf("got %q", text)
		}
	})
}
