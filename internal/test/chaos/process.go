package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"time"
)

// A process is one run of a worker.
type process struct {
	node     int
	cmd      *exec.Cmd
	ready    chan struct{}
	exited   chan struct{}
	killed   atomic.Bool
	requests chan request // buffered, so that a stopped process does not block its callers
	waiting  sync.Map     // Seq to chan response
	calls    sync.WaitGroup
}

// startProcess starts a worker, and records its events in h.
func startProcess(program string, cfg workerConfig, h *history) (*process, error) {
	arg, err := json.Marshal(cfg)
	if err != nil {
		return nil, err
	}
	log, err := os.OpenFile(cfg.Dir+".log", os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer log.Close()
	p := &process{
		node: cfg.Index, cmd: exec.Command(program, "worker", string(arg)),
		ready: make(chan struct{}), exited: make(chan struct{}), requests: make(chan request, 1024),
	}
	p.cmd.Stderr = log
	in, errIn := p.cmd.StdinPipe()
	out, errOut := p.cmd.StdoutPipe()
	if err := errors.Join(errIn, errOut, p.cmd.Start()); err != nil {
		return nil, err
	}
	go p.write(json.NewEncoder(in))
	go p.read(json.NewDecoder(out), h)
	return p, nil
}

func (p *process) write(in *json.Encoder) {
	for {
		select {
		case q := <-p.requests:
			_ = in.Encode(q) // fails only if the process has exited
		case <-p.exited:
			return
		}
	}
}

func (p *process) read(out *json.Decoder, h *history) {
	defer close(p.exited)
	for {
		var r response
		if out.Decode(&r) != nil {
			break
		}
		if waiter, ok := p.waiting.LoadAndDelete(r.Seq); ok {
			waiter.(chan response) <- r
		} else if r.Event == "ready" {
			close(p.ready)
		} else if r.Event != "" {
			h.addEvent(event{p.node, r})
		}
	}
	if err := p.cmd.Wait(); !p.killed.Load() {
		h.violation("crash", "node %d has exited: %v", p.node, err)
	}
}

// liveness is how long anything may take that must happen eventually. It is generous, so that a
// slow machine causes no violation.
const liveness = 2 * time.Minute

func (p *process) awaitReady() error {
	select {
	case <-p.ready:
		return nil
	case <-p.exited:
	case <-time.After(liveness):
	}
	return fmt.Errorf("node %d has not become ready", p.node)
}

func (p *process) kill() {
	p.killed.Store(true)
	_ = p.cmd.Process.Kill() // fails only if the process has exited
	<-p.exited
}

// requestTimeout is the timeout of a request that has none of its own.
const requestTimeout = 10 * time.Second

// call makes a request, and records it in h.
func (p *process) call(q request, h *history) call {
	q.Seq = h.nextSeq()
	q.Timeout = cmp.Or(q.Timeout, requestTimeout)
	waiter := make(chan response, 1)
	p.waiting.Store(q.Seq, waiter)
	c := call{node: p.node, request: q, span: span{from: time.Now()}}
	p.requests <- q
	select {
	case c.result = <-waiter:
	case <-p.exited:
		c.result = response{Err: "the process has exited", Class: unknown}
	case <-time.After(q.Timeout + liveness):
		c.result = response{Err: "no response", Class: unknown}
		h.violation("hang", "node %d: %s %s", p.node, q.Op, q.Key)
	}
	c.to = time.Now()
	h.addCall(c)
	return c
}
