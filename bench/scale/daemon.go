//go:build linux

package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// A daemon is one process. A restart creates another daemon with the same state directory.
type daemon struct {
	index  int
	dir    string
	cmd    *exec.Cmd
	client *http.Client
	exited chan struct{}
	up     atomic.Bool // from when it is ready until it is signaled
}

// status has the fields of a node's status that the benchmark reads.
type status struct {
	Ready    bool
	Pointers int
	Store    struct{ Memory float64 }
	Resume   struct{ Left int }
}

// address returns the address of a daemon. In the new namespace, all ports are free.
func address(index int) string { return fmt.Sprintf("/ip4/127.0.0.1/udp/%d/quic-v1", 24200+index) }

func startDaemon(binary, dir string, index int, flags []string) (*daemon, error) {
	output, err := os.OpenFile(dir+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return nil, err
	}
	defer output.Close()
	args := []string{"daemon", "--state", dir, "--listen", address(index), "--port-mapping=false", "--private=false"}
	cmd := exec.Command(binary, append(args, flags...)...)
	cmd.Env = append(os.Environ(), "GOLOG_LOG_LEVEL=warn,tapestry/rt=debug") // logs neighbor changes
	cmd.Stdout = output
	cmd.Stderr = output
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", filepath.Join(dir, "control.sock"))
	}
	client := &http.Client{Transport: &http.Transport{DialContext: dial}, Timeout: time.Minute}
	d := &daemon{index: index, dir: dir, cmd: cmd, client: client, exited: make(chan struct{})}
	go func() {
		cmd.Wait()
		close(d.exited)
	}()
	return d, nil
}

func (d *daemon) hasExited() bool {
	select {
	case <-d.exited:
		return true
	default:
		return false
	}
}

// await polls the daemon's status until it satisfies done.
func (d *daemon) await(ctx context.Context, done func(status) bool) error {
	for {
		if s, err := d.status(ctx); err == nil && done(s) {
			return nil
		}
		if d.hasExited() {
			text := d.log()
			return fmt.Errorf("daemon %d has exited: %s", d.index, text[max(0, len(text)-2000):])
		}
		if err := sleep(ctx, 50*time.Millisecond); err != nil {
			return fmt.Errorf("waiting for daemon %d: %w", d.index, err)
		}
	}
}

func (d *daemon) stop(sig syscall.Signal, limit time.Duration) error {
	d.up.Store(false)
	if err := d.cmd.Process.Signal(sig); err != nil {
		return fmt.Errorf("daemon %d: %w", d.index, err)
	}
	select {
	case <-d.exited:
		return nil
	case <-time.After(limit):
		return fmt.Errorf("daemon %d has not exited after %v", d.index, limit)
	}
}

// call sends a request to the control socket, and returns the HTTP status and the body.
func (d *daemon) call(ctx context.Context, method, request string) (int, []byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://daemon/v1/"+method, strings.NewReader(request))
	if err != nil {
		return 0, nil, err
	}
	resp, err := d.client.Do(req)
	if err != nil {
		return 0, nil, fmt.Errorf("daemon %d: %w", d.index, err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return resp.StatusCode, body, err
}

func (d *daemon) locate(ctx context.Context, guid string) (int, []byte, error) {
	return d.call(ctx, "locate", fmt.Sprintf(`{"guid":%q,"app":%q}`, guid, app))
}

func (d *daemon) status(ctx context.Context) (status, error) {
	code, body, err := d.call(ctx, "status", "{}")
	if err != nil {
		return status{}, err
	}
	if code != http.StatusOK {
		return status{}, fmt.Errorf("status of daemon %d: %s", d.index, body)
	}
	var reply struct{ Node status }
	err = json.Unmarshal(body, &reply)
	return reply.Node, err
}

// log returns the output of the daemon and its predecessors.
func (d *daemon) log() string {
	text, _ := os.ReadFile(d.dir + ".log") // checkPublish fails if the logs are empty.
	return string(text)
}

// cpu returns the user and system time of the process, in seconds.
func (d *daemon) cpu() float64 {
	if d.hasExited() {
		return (d.cmd.ProcessState.UserTime() + d.cmd.ProcessState.SystemTime()).Seconds()
	}
	const ticksPerSecond = 100 // USER_HZ
	path := fmt.Sprintf("/proc/%d/stat", d.cmd.Process.Pid)
	return (procField(path, ") ", 11) + procField(path, ") ", 12)) / ticksPerSecond
}

// memory returns the anonymous resident memory of the process, in MiB.
func (d *daemon) memory() float64 {
	return procField(fmt.Sprintf("/proc/%d/status", d.cmd.Process.Pid), "RssAnon:", 0) / 1024
}

// procField returns the number at an index among the fields after label, or 0 if there is none.
func procField(path, label string, index int) float64 {
	text, _ := os.ReadFile(path) // If the process has exited, the next status call reports that.
	_, rest, _ := strings.Cut(string(text), label)
	fields := strings.Fields(rest)
	if index >= len(fields) {
		return 0
	}
	value, _ := strconv.ParseFloat(fields[index], 64)
	return value
}

func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
	return ctx.Err()
}
