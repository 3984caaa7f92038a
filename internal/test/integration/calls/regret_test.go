package calls_test

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libp2p/go-libp2p/core/network"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/test/regret"
	"github.com/tapestry-dolr/tapestry/internal/test/sizetest"
	"github.com/tapestry-dolr/tapestry/service"
	"github.com/tapestry-dolr/tapestry/tapestrytest"
)

// A stage plays a scenario on real nodes.
type stage struct {
	*regret.World
	t      *testing.T
	caller *tapestry.Node
	dialer *service.Dialer
	began  time.Time
}

// A try is the payload of a call.
type try struct {
	Call   regret.Call
	Number int
}

// A stageAPI makes one try. It calls startTimer when the caller's timeout begins to run, and
// returns the reply, which is empty after a failure.
type stageAPI func(s *stage, object tapestry.GUID, payload string, startTimer func() context.Context) string

func (s *stage) message(object tapestry.GUID, payload string, startTimer func() context.Context) string {
	var opts []tapestry.SendOption
	if s.Prefer != "" {
		opts = append(opts, tapestry.PreferZone(s.Prefer))
	}
	d, _ := s.caller.RouteToObject(startTimer(), object, "app", []byte(payload), opts...)
	return string(d.Reply)
}

// stream does not count the round trip that opens the stream, which the oracle does not have.
func (s *stage) stream(object tapestry.GUID, payload string, startTimer func() context.Context) string {
	var opts []tapestry.LocateOption
	if s.Prefer != "" {
		opts = append(opts, tapestry.Prefer(s.Prefer))
	}
	opened, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	stream, _, err := s.caller.OpenStream(opened, object, "app", opts...)
	if err != nil {
		return ""
	}
	ctx := startTimer()
	if deadline, ok := ctx.Deadline(); ok {
		stream.SetDeadline(deadline)
	} else {
		defer context.AfterFunc(ctx, func() { cancel(); stream.Reset() })()
	}
	io.WriteString(stream, payload)
	return readName(stream)
}

func (s *stage) request(_ tapestry.GUID, payload string, startTimer func() context.Context) string {
	req, _ := http.NewRequestWithContext(startTimer(), http.MethodPost, "http://web/", strings.NewReader(payload))
	resp, err := s.dialer.Transport().RoundTrip(req)
	if err != nil {
		return ""
	}
	return readName(resp.Body)
}

// An actor plays one replica, and replies with its index.
type actor struct {
	*stage
	index int
}

func (a actor) serve(payload io.Reader) (string, error) {
	var try try
	if err := json.NewDecoder(payload).Decode(&try); err != nil {
		return "", err
	}
	delay, declines := a.Serve(a.index, try.Call, try.Number, time.Since(a.began))
	if declines {
		return "", tapestry.ErrDeclined
	}
	job.Sleep(a.t.Context(), delay) // bubble: the calling test's
	return strconv.Itoa(a.index), nil
}

func (a actor) Deliver(_ context.Context, m tapestry.Message) ([]byte, error) {
	reply, err := a.serve(strings.NewReader(string(m.Payload)))
	return []byte(reply), err
}

func (a actor) Stream(_ context.Context, _ tapestry.GUID, s network.Stream) {
	reply, _ := a.serve(s)
	io.WriteString(s, reply)
}

func (a actor) ServeHTTP(w http.ResponseWriter, req *http.Request) {
	reply, _ := a.serve(req.Body)
	io.WriteString(w, reply)
}

func objectOf(number int) tapestry.GUID { return tapestry.GUIDFromBytes([]byte{byte(number)}) }

func (s *stage) addReplica(o *tapestrytest.Overlay, index int) {
	r := s.Replicas[index]
	n, a := o.Add(r.Zone()), actor{s, index}
	n.Handle("app", a)
	for _, object := range r.Objects {
		if err := n.PublishObject(s.t.Context(), objectOf(object), "app"); err != nil {
			s.t.Fatal(err)
		}
	}
	if r.Serves(0) {
		l, err := service.Listen(s.t.Context(), n, "web")
		if err != nil {
			s.t.Fatal(err)
		}
		go http.Serve(l, a)
	}
}

// newContext returns a context that ends with the caller's timeout.
func (s *stage) newContext() context.Context {
	if s.Cancels {
		ctx, cancel := context.WithCancel(s.t.Context())
		time.AfterFunc(s.Timeout, cancel)
		return ctx
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), s.Timeout)
	s.t.Cleanup(cancel)
	return ctx
}

// call makes tries until one succeeds.
func (s *stage) call(api stageAPI, c regret.Call) {
	for number := range s.Tries {
		var began time.Time
		payload, _ := json.Marshal(try{c, number})
		reply := api(s, objectOf(c.Object), string(payload), func() context.Context {
			began = time.Now()
			return s.newContext()
		})
		if index, err := strconv.Atoi(reply); err == nil {
			s.Served(index, c, time.Since(began))
			return
		}
	}
}

func playOnNodes(t *testing.T, api stageAPI) regret.Player {
	return func(w *regret.World) {
		synctest.Test(t, func(t *testing.T) {
			o := tapestrytest.NewOverlay()
			defer o.Close()
			for i, far := range regret.RTTs {
				for _, near := range regret.RTTs[:i] {
					o.SetRTT(regret.Replica{RTT: near}.Zone(), regret.Replica{RTT: far}.Zone(), far)
				}
			}
			s := &stage{World: w, t: t, caller: o.Add(regret.Replica{RTT: regret.RTTs[0]}.Zone())}
			s.dialer = service.NewDialer(s.caller, service.Prefer(w.Prefer))
			s.began = time.Now().Add(time.Minute)
			for index := range w.Replicas {
				s.addReplica(o, index)
			}
			var calls sync.WaitGroup
			for _, c := range w.Calls() {
				time.Sleep(time.Until(s.began.Add(c.At)))
				calls.Go(func() { s.call(api, c) })
			}
			calls.Wait()
		})
	}
}

// withoutDeclines replaces the faults that only the handler of a message can have.
func withoutDeclines(s *regret.Scenario) {
	for _, r := range s.Replicas {
		for phase, fault := range r.Faults {
			if slices.Contains([]regret.Fault{regret.Declines, regret.DeclinesOne, regret.Sheds}, fault) {
				r.Faults[phase] = regret.Hangs
			}
		}
	}
}

// Package choice plays many more scenarios, without a network.
func TestRegretOnNodes(t *testing.T) {
	t.Parallel()
	seeds := sizetest.Search(t, 0, sizetest.Of(1, 1, 20))
	for name, api := range map[string]stageAPI{"message": (*stage).message, "stream": (*stage).stream, "request": (*stage).request} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			sizetest.EachSeed(t, seeds, func(t *testing.T, seed uint64) {
				s := regret.Draw(seed, 5)
				if name != "message" {
					withoutDeclines(&s)
				}
				if name == "stream" { // A server accepts only 31 at a time from one node.
					s.Interval = max(s.Interval, 100*time.Millisecond)
				}
				if name == "request" { // A service has no objects, and a new connection takes a round trip.
					s.Objects, s.Timeout = 1, max(s.Timeout, time.Second)
				}
				play := playOnNodes(t, api)
				if r := regret.Check(s, play); r.Loss > regret.WorstLoss {
					t.Errorf("%.1f%% of the calls behind the oracle; %s", 100*r.Loss, regret.Explain(s, play))
				} else if r.Failure != "" {
					t.Logf("%v\n%s", s, r.Failure)
				}
			})
		})
	}
}
