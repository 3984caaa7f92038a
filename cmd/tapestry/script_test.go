package main

import (
	"bufio"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/libp2p/go-libp2p/core/crypto"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/rogpeppe/go-internal/testscript"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/config"
	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
	"github.com/tapestry-dolr/tapestry/internal/test/p2ptest"
)

func TestMain(m *testing.M) {
	// The scripts mostly wait for daemons, so run more of them in parallel than there are CPUs.
	if err := flag.Set("test.parallel", "6"); err != nil {
		panic(err)
	}
	testscript.Main(m, map[string]func(){"tapestry": main, "curl": curl})
}

// TestScripts runs the end-to-end scripts in testdata. In addition to testscript's built-in
// commands, they can use:
//
//	daemon NAME [ARG…]          start a daemon with its state in $WORK/NAME and wait until it is
//	                            ready; sets $NAME_addr, $NAME_id, $NAME_peer, $NAME_pid, $NAME_http,
//	                            $NAME_health, $NAME_admin and $NAME_mirror; $DISK_BLOCKS, if set,
//	                            limits its file sizes to simulate a full disk (ulimit -f)
//	identity NAME DIGIT         create the key for a later daemon, whose ID then starts with DIGIT
//	prints NAME PATTERN         wait until a line of the daemon's output or log matches, and print it;
//	                            with !, wait for its exit, and expect no such line
//	start NAME COMMAND…         run COMMAND in the background, for prints, signal and ended
//	shutdown NAME               stop the daemon as tapestry stop does, and expect the exit code 0
//	unlocked NAME               check that the daemon's state directory is free
//	signal NAME SIGNAL          send TERM, INT, HUP or KILL to the daemon; Windows has only KILL
//	ended NAME CODE             wait for the daemon to exit with CODE, which is -1 after KILL
//	exits CODE COMMAND…         run COMMAND and expect the exit code CODE, or one of CODE|CODE
//	until CODE COMMAND…         repeat COMMAND until it exits with CODE
//	[!] eventually [-count=N] PATTERN COMMAND…
//	                            repeat COMMAND until its output matches
//	skipon windows|wine REASON  skip the rest of the script on a system that lacks REASON
//	write FILE LINE…            create a file of these lines
//	concat FILE SOURCE…         create a file of the contents of others, such as stdout or FILE
//	numbers FILE FIRST LAST     create a file of numbers of 40 digits, one per line
//	copytree FROM TO            copy a directory
//	backdate FILE               set the file's modification time to the year 2001
//	list DIR                    print the names in a directory
//	joinfails CODE PATTERN ARG… run a daemon that cannot join, and expect the exit code CODE and an
//	                            error that matches PATTERN
//	file NAME SIZE              create a file; sets $NAME to its GUID
//	guids NAME COUNT            create a file of COUNT GUIDs, one per line; sets $NAME_last
//	manager                     act as systemd for the daemons started from now on
//	notified STATE              wait until a daemon has sent STATE to the manager
//	http CODE METHOD URL [FILE [HEADER…]]
//	                            send a request with FILE as its body and expect the status CODE;
//	                            prints the response's headers and body
//	await CODE METHOD URL [FILE [HEADER…]]
//	                            repeat the request until the response has the status CODE
//	doc VERB [ARG…]             take the next step of a page of the manual; see followPage
//	capture VARIABLE PATTERN [TEXT]
//	                            set a variable to the first match in TEXT or stdout
//	freeport VARIABLE           set a variable to the URL of an unused loopback port
//	webserver DIR               serve the files of DIR; sets $web
//	pod tapestry-NUMBER         start a daemon as deploy/kubernetes.yaml does
//	repositories                start a registry and hub; sets $origin and $layer
//	hold COUNT URL              open COUNT idle connections to URL until the script ends
func TestScripts(t *testing.T) {
	testscript.Run(t, testscript.Params{
		Dir:                 "testdata",
		RequireExplicitExec: true,
		Setup: func(e *testscript.Env) error {
			fleet := &fleet{members: map[string]*process{}}
			e.Values[fleetKey{}] = fleet
			e.Values[managerKey{}] = new(manager)
			e.Values[readerKey{}] = new(reader)
			e.Values[testKey{}] = e.T()
			e.Defer(fleet.end)
			e.Setenv("TAPESTRY_MIRROR_MIN_FREE", "0") // or caching would depend on the machine's disk
			e.Setenv("TAPESTRY_PRIVATE", "false")     // Scripts about the default unset it.
			e.Setenv("XDG_DATA_HOME", filepath.Join(e.WorkDir, "data"))
			return nil
		},
		Condition: func(name string) (bool, error) {
			if name != "root" {
				return false, fmt.Errorf("condition %q: want root", name)
			}
			return os.Geteuid() == 0, nil
		},
		Cmds: map[string]func(*testscript.TestScript, bool, []string){
			"daemon": startDaemon, "identity": makeIdentity, "prints": waitForOutput, "signal": sendSignal, "ended": waitForExit,
			"exits": exits, "until": until, "joinfails": joinFails, "file": makeFile, "guids": makeGUIDs, "http": request, "await": await, "hold": hold, "manager": startManager, "pod": startPod, "notified": expectNotification,
			"repositories": startRepositories, "doc": followPage, "capture": capture, "webserver": startWebServer, "freeport": findFreePort,
			"start": startCommand, "shutdown": shutDown, "unlocked": checkUnlocked, "eventually": eventually, "skipon": skipOn,
			"write": writeLines, "concat": concatenate, "numbers": writeNumbers, "copytree": copyTree, "backdate": backdate, "list": listNames,
		},
	})
}

// waitTimeout bounds every wait in a script. It is generous because the host may be heavily loaded.
const waitTimeout = 10 * time.Minute

type fleetKey struct{}

// fleet holds the daemons of one script.
type fleet struct{ members map[string]*process }

func (f *fleet) end() {
	for _, p := range f.members {
		p.cmd.Process.Kill()
		<-p.exited
	}
}

// process is a daemon started by a script.
type process struct {
	cmd    *exec.Cmd
	socket string        // of a daemon that is ready
	exited chan struct{} // closed when the process has exited

	mu    sync.Mutex
	lines []string
	more  chan struct{} // closed and replaced whenever a line is added
}

// follow collects the process's output until it exits.
func (p *process) follow(out io.Reader) {
	scan := bufio.NewScanner(out)
	for scan.Scan() {
		p.mu.Lock()
		p.lines = append(p.lines, scan.Text())
		if strings.Contains(scan.Text(), `"level":`) {
			fmt.Fprintln(os.Stderr, scan.Text())
		}
		close(p.more)
		p.more = make(chan struct{})
		p.mu.Unlock()
	}
	// Scripts check the exit code through ProcessState; a nonzero one may be expected.
	_ = p.cmd.Wait()
	close(p.exited)
}

// wait returns the first line of output that matches, or "" if the process exits or waitTimeout
// passes first.
func (p *process) wait(match *regexp.Regexp) string {
	limit := time.After(waitTimeout) // realtime: limits the wait for a process
	for {
		p.mu.Lock()
		more := p.more
		for _, line := range p.lines {
			if match.MatchString(line) {
				p.mu.Unlock()
				return line
			}
		}
		p.mu.Unlock()
		select {
		case <-more:
		case <-p.exited:
			return ""
		case <-limit:
			return ""
		}
	}
}

// startProcess starts cmd and adds it to the script's fleet.
func startProcess(ts *testscript.TestScript, name string, cmd *exec.Cmd) *process {
	p := &process{cmd: cmd, exited: make(chan struct{}), more: make(chan struct{})}
	out, err := cmd.StdoutPipe()
	ts.Check(err)
	cmd.Stderr = cmd.Stdout
	ts.Check(cmd.Start())
	ts.Value(fleetKey{}).(*fleet).members[name] = p
	go p.follow(out)
	return p
}

func startDaemon(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) == 0 {
		ts.Fatalf("usage: daemon NAME [ARG…]")
	}
	name := args[0]
	state := ts.MkAbs(name)
	command := []string{lookPath(ts, "tapestry"), "daemon", "--json", "--log-level", "warn", "--state", state}
	if blocks := ts.Getenv("DISK_BLOCKS"); blocks != "" {
		command = append([]string{"sh", "-c", `ulimit -f "$1" && shift && exec "$@"`, "sh", blocks}, command...)
	}
	if !slices.Contains(args, "--swarm-key-file") { // swarm keys work over TCP only
		command = append(command, "--listen", "/ip4/127.0.0.1/udp/0/quic-v1")
	}
	command = append(command, "--listen", "/ip4/127.0.0.1/tcp/0")
	cmd := exec.Command(command[0], append(command[1:], args[1:]...)...)
	cmd.Dir = ts.MkAbs(".")
	cmd.Env = environment(ts)
	line := startProcess(ts, name, cmd).wait(regexp.MustCompile(`"event":"ready"`))
	var ready struct {
		ID, Peer, HTTP, Health, Admin, Mirror, Socket string
		Addrs                                         []string
	}
	if err := json.Unmarshal([]byte(line), &ready); err != nil || len(ready.Addrs) == 0 {
		ts.Fatalf("daemon %s is not ready: output %q", name, line)
	}
	member(ts, name).socket = ts.MkAbs(ready.Socket)
	ts.Setenv(name+"_addr", ready.Addrs[0])
	ts.Setenv(name+"_pid", strconv.Itoa(cmd.Process.Pid))
	ts.Setenv(name+"_id", ready.ID)
	ts.Setenv(name+"_peer", ready.Peer)
	ts.Setenv(name+"_http", ready.HTTP)
	ts.Setenv(name+"_health", ready.Health)
	ts.Setenv(name+"_admin", ready.Admin)
	ts.Setenv(name+"_mirror", ready.Mirror)
}

// environment returns the variables of a process in the background.
func environment(ts *testscript.TestScript) []string {
	env := append(os.Environ(), "HOME="+ts.Getenv("WORK"), "USERPROFILE="+ts.Getenv("WORK"), "NOTIFY_SOCKET="+ts.Getenv("NOTIFY_SOCKET"))
	variables := []string{
		"OTEL_TRACES_EXPORTER", "OTEL_SERVICE_NAME", "OTEL_RESOURCE_ATTRIBUTES", "OTEL_PROPAGATORS", "OTEL_TRACES_SAMPLER", "OTEL_EXPORTER_OTLP_PROTOCOL",
		"OTEL_BSP_MAX_QUEUE_SIZE", "OTEL_BSP_SCHEDULE_DELAY",
	}
	for _, key := range config.Keys() {
		variables = append(variables, config.Prefix+strings.ToUpper(key))
	}
	for _, variable := range variables {
		env = slices.DeleteFunc(env, func(e string) bool { return strings.HasPrefix(e, variable+"=") })
		if value := ts.Getenv(variable); value != "" {
			env = append(env, variable+"="+value)
		}
	}
	return env
}

// lookPath finds a command in the script's PATH.
func lookPath(ts *testscript.TestScript, name string) string {
	for _, dir := range filepath.SplitList(ts.Getenv("PATH")) {
		path := filepath.Join(dir, name+ts.Getenv("exe"))
		if _, err := os.Stat(path); err == nil {
			return path
		}
	}
	ts.Fatalf("no command %s", name)
	return ""
}

func member(ts *testscript.TestScript, name string) *process {
	p := ts.Value(fleetKey{}).(*fleet).members[name]
	if p == nil {
		ts.Fatalf("no daemon %s", name)
	}
	return p
}

func waitForOutput(ts *testscript.TestScript, neg bool, args []string) {
	match, err := regexp.Compile(args[1])
	ts.Check(err)
	line := member(ts, args[0]).wait(match)
	if neg && line != "" {
		ts.Fatalf("daemon %s printed %s", args[0], line)
	}
	if !neg && line == "" {
		ts.Fatalf("daemon %s did not print %s", args[0], args[1])
	}
	fmt.Fprintln(ts.Stdout(), line)
}

func sendSignal(ts *testscript.TestScript, _ bool, args []string) {
	s := map[string]os.Signal{"TERM": syscall.SIGTERM, "INT": os.Interrupt, "KILL": os.Kill, "HUP": syscall.SIGHUP}[args[1]]
	ts.Check(member(ts, args[0]).cmd.Process.Signal(s))
}

func waitForExit(ts *testscript.TestScript, _ bool, args []string) {
	p := member(ts, args[0])
	select {
	case <-p.exited:
	case <-time.After(waitTimeout): // realtime: limits the wait for a process
		ts.Fatalf("daemon %s has not exited", args[0])
	}
	want := args[1]
	if want == "-1" && runtime.GOOS == "windows" { // Kill sets an exit code there.
		want = "1"
	}
	if got := strconv.Itoa(p.cmd.ProcessState.ExitCode()); got != want {
		ts.Fatalf("daemon %s exited with %s, want %s", args[0], got, want)
	}
}

// codeOf runs a command in the script and returns its exit code.
func codeOf(ts *testscript.TestScript, args []string) string {
	err := ts.Exec(args[0], args[1:]...)
	var exit *exec.ExitError
	switch {
	case err == nil:
		return "0"
	case errors.As(err, &exit):
		return strconv.Itoa(exit.ExitCode())
	}
	ts.Fatalf("%v", err)
	return ""
}

func exits(ts *testscript.TestScript, _ bool, args []string) {
	if got := codeOf(ts, args[1:]); !slices.Contains(strings.Split(args[0], "|"), got) {
		ts.Fatalf("%s exited with %s, want %s", strings.Join(args[1:], " "), got, args[0])
	}
}

func until(ts *testscript.TestScript, _ bool, args []string) {
	repeat(ts, func() error {
		if got := codeOf(ts, args[1:]); got != args[0] {
			return fmt.Errorf("%s exits with %s, want %s", strings.Join(args[1:], " "), got, args[0])
		}
		return nil
	})
}

// repeat calls attempt until it succeeds.
func repeat(ts *testscript.TestScript, attempt func() error) {
	again := time.NewTicker(300 * time.Millisecond) // each attempt costs about 50 ms of CPU time
	defer again.Stop()
	for begin := time.Now(); ; <-again.C {
		err := attempt()
		if err == nil {
			return
		}
		if time.Since(begin) > waitTimeout {
			ts.Fatalf("%v", err)
		}
	}
}

// joinFails runs a daemon with a short --join-timeout. On a loaded host the timeout can expire
// before the daemon has learned why it cannot join, so it doubles until the reason appears.
func joinFails(ts *testscript.TestScript, _ bool, args []string) {
	reason, err := regexp.Compile(args[1])
	ts.Check(err)
	for timeout := 250 * time.Millisecond; timeout < time.Minute; timeout *= 2 {
		command := []string{"tapestry", "daemon", "--listen", "/ip4/127.0.0.1/tcp/0", "--join-timeout", timeout.String()}
		if codeOf(ts, append(command, args[2:]...)) == args[0] && reason.MatchString(ts.ReadFile("stderr")) {
			return
		}
	}
	ts.Fatalf("the daemon did not exit with %s and an error that matches %s", args[0], args[1])
}

func findFreePort(ts *testscript.TestScript, _ bool, args []string) {
	port, err := ostest.FreePort()
	ts.Check(err)
	ts.Setenv(args[0], fmt.Sprint("http://127.0.0.1:", port))
}

func makeFile(ts *testscript.TestScript, _ bool, args []string) {
	size, err := strconv.Atoi(args[1])
	ts.Check(err)
	data := []byte(strings.Repeat(args[0]+" ", size/len(args[0])+1)[:size])
	path := ts.MkAbs(args[0])
	ts.Check(os.MkdirAll(filepath.Dir(path), 0o755))
	ts.Check(os.WriteFile(path, data, 0o644))
	ts.Setenv(filepath.Base(args[0]), tapestry.GUIDFromBytes(data).String())
}

func makeGUIDs(ts *testscript.TestScript, _ bool, args []string) {
	count, err := strconv.Atoi(args[1])
	ts.Check(err)
	var all strings.Builder
	for i := range count {
		g := tapestry.GUIDFromBytes(fmt.Appendf(nil, "%s %d", args[0], i)).String()
		all.WriteString(g + "\n")
		ts.Setenv(args[0]+"_last", g)
	}
	ts.Check(os.WriteFile(ts.MkAbs(args[0]), []byte(all.String()), 0o644))
}

func makeIdentity(ts *testscript.TestScript, _ bool, args []string) {
	for i := 0; ; i++ {
		key := p2ptest.Key(1, i)
		id, err := peer.IDFromPrivateKey(key)
		ts.Check(err)
		if !strings.HasPrefix(tapestry.NodeIDFromPeer(id).String(), args[1]) {
			continue
		}
		b, err := crypto.MarshalPrivateKey(key)
		ts.Check(err)
		ts.Check(os.MkdirAll(ts.MkAbs(args[0]), 0o700))
		ts.Check(os.WriteFile(filepath.Join(ts.MkAbs(args[0]), "key"), b, 0o600))
		return
	}
}
