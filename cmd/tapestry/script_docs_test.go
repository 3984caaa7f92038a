package main

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/tapestry-dolr/tapestry/apps/config"
)

// repository is the root directory of the module.
var repository, _ = filepath.Abs("../..")

// A step is something that a page tells its reader to do: one line of a sh block, or a whole go
// block.
type step struct {
	line     int // line number in the page
	language string
	text     string
}

// parseSteps returns the steps of a Markdown page. Blocks of output have the language text, and are
// not steps.
func parseSteps(page string) (steps []step, err error) {
	language := "" // of the current block; empty between blocks
	for i, line := range strings.Split(page, "\n") {
		info, isFence := strings.CutPrefix(strings.TrimSpace(line), "```")
		switch {
		case isFence && language != "":
			language = ""
		case isFence && info == "go":
			language, steps = info, append(steps, step{i + 1, info, ""})
		case isFence && (info == "sh" || info == "text"):
			language = info
		case isFence:
			return nil, fmt.Errorf("line %d: block of the language %q: want sh, go or text", i+1, info)
		case language == "go":
			steps[len(steps)-1].text += line + "\n"
		case language == "sh":
			if command := strings.TrimSpace(shellComment.ReplaceAllString(line, "")); command != "" {
				steps = append(steps, step{i + 1, language, command})
			}
		case language == "text" && looksLikeCommand.MatchString(line):
			return nil, fmt.Errorf("line %d: a command belongs in a sh block", i+1)
		}
	}
	if language != "" {
		return nil, errors.New("the last block is not closed")
	}
	return steps, nil
}

var (
	shellComment     = regexp.MustCompile(`(^|\s)#.*`)
	looksLikeCommand = regexp.MustCompile(`^\s*(\$|sudo|go|curl|tapestry) `)
)

func TestParseSteps(t *testing.T) {
	fenced := strings.NewReplacer("~~~", "```").Replace
	got, err := parseSteps(fenced("prose\n~~~sh\n# comment\na b # c\n~~~\n~~~text\noutput\n~~~\n~~~go\nx()\n\ny()\n~~~\n"))
	if want := []step{{4, "sh", "a b"}, {9, "go", "x()\n\ny()\n"}}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %v, %v; want %v", got, err, want)
	}
	for _, page := range []string{"~~~\na\n~~~", "  ~~~bash\na\n  ~~~", "~~~text\n$ a\n~~~", "~~~sh\na"} {
		if _, err := parseSteps(fenced(page)); err == nil {
			t.Errorf("no error for %q", page)
		}
	}
}

type readerKey struct{}

// A reader holds the steps of a page that a script has not taken yet.
type reader struct {
	page  string
	steps []step
}

// followPage implements the script command doc, which takes the steps of a page in order:
//
//	doc open PAGE                           start at the top of a page of the repository; sets $clone
//	doc run HOST PREFIX [OLD=NEW…]          run the next command, which must begin with PREFIX, with
//	                                        the state directory HOST, after replacing placeholders
//	doc start NAME HOST PREFIX [OLD=NEW…]   the same for a command that runs until interrupted
//	doc daemon HOST [OLD=NEW…]              the same for tapestry daemon; see the command daemon
//	doc ci PREFIX                           check that .ci/run has the next command
//	doc code FILE                           write the next Go block to FILE or, if that exists, in
//	                                        place of its first line "// BLOCK"
//	doc go ARG…                             run the go command on such files, as a module
//	doc close                               fail if any step is left
func followPage(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) == 0 {
		ts.Fatalf("usage: doc VERB [ARG…]")
	}
	r := ts.Value(readerKey{}).(*reader)
	switch verb, args := args[0], args[1:]; {
	case verb == "open" && len(args) == 1:
		r.open(ts, args[0])
	case verb == "run" && len(args) >= 2:
		runShell(ts, args[0], r.command(ts, args[1], args[2:]))
	case verb == "start" && len(args) >= 3:
		startProcess(ts, args[0], shell(ts, args[1], "exec env "+r.command(ts, args[2], args[3:])))
	case verb == "daemon" && len(args) >= 1:
		flags := strings.Fields(r.command(ts, "tapestry daemon", args[1:]))[2:]
		startDaemon(ts, false, append([]string{args[0]}, flags...))
	case verb == "ci" && len(args) == 1:
		if command := r.command(ts, args[0], nil); !strings.Contains(ts.ReadFile(filepath.Join(repository, ".ci/run")), command) {
			ts.Fatalf(".ci/run does not have the command %s", command)
		}
	case verb == "code" && len(args) == 1:
		writeCode(ts, ts.MkAbs(args[0]), r.next(ts, "go", ""))
	case verb == "go":
		runShell(ts, "", `go mod init blocks && go work init . "`+repository+`" && go `+strings.Join(args, " "))
	case verb == "close" && len(args) == 0:
		for _, s := range r.steps {
			ts.Fatalf("%s:%d: this script does not run: %s", r.page, s.line, s.text)
		}
	default:
		ts.Fatalf("doc %s: unknown verb, or wrong number of arguments", verb)
	}
}

func (r *reader) open(ts *testscript.TestScript, page string) {
	steps, err := parseSteps(ts.ReadFile(filepath.Join(repository, page)))
	if err != nil {
		ts.Fatalf("%s: %v", page, err)
	}
	*r = reader{page, steps}
	ts.Setenv("clone", repository)
}

// next removes the next step, which must have the given language and prefix, and returns its text.
func (r *reader) next(ts *testscript.TestScript, language, prefix string) string {
	if len(r.steps) == 0 {
		ts.Fatalf("%s has no more steps", r.page)
	}
	s := r.steps[0]
	if s.language != language || !strings.HasPrefix(s.text, prefix) {
		ts.Fatalf("%s:%d: this script does not run: %s", r.page, s.line, s.text)
	}
	r.steps = r.steps[1:]
	return s.text
}

// command returns the next command, with the replacements OLD=NEW applied.
func (r *reader) command(ts *testscript.TestScript, prefix string, replacements []string) string {
	text := r.next(ts, "sh", prefix)
	for _, pair := range replacements {
		old, replacement, _ := strings.Cut(pair, "=")
		if !strings.Contains(text, old) {
			ts.Fatalf("%s: no %s in the command %s", r.page, old, text)
		}
		text = strings.ReplaceAll(text, old, replacement)
	}
	ts.Logf("$ %s", text)
	return text
}

// shell returns a command that runs text for the daemon of the given host. It has the environment
// of the test rather than of the script, so that the go command finds its caches.
func shell(ts *testscript.TestScript, host, text string) *exec.Cmd {
	cmd := exec.Command("sh", "-c", text)
	cmd.Dir = ts.MkAbs(".")
	cmd.Env = slices.DeleteFunc(cmd.Environ(), func(e string) bool { return strings.HasPrefix(e, config.Prefix) })
	cmd.Env = append(cmd.Env, "GOWORK=", config.Prefix+"STATE="+filepath.Join(ts.Getenv("WORK"), host))
	return cmd
}

func runShell(ts *testscript.TestScript, host, text string) {
	cmd := shell(ts, host, text)
	cmd.Stdout, cmd.Stderr = ts.Stdout(), ts.Stderr()
	ts.Check(cmd.Run())
}

func writeCode(ts *testscript.TestScript, path, code string) {
	const marker = "// BLOCK\n"
	template, err := os.ReadFile(path)
	if errors.Is(err, os.ErrNotExist) {
		template, err = []byte(marker), nil
	}
	ts.Check(err)
	before, after, found := strings.Cut(string(template), marker)
	if !found {
		ts.Fatalf("%s has no place for this block:\n%s", path, code)
	}
	ts.Check(os.WriteFile(path, []byte(before+code+after), 0o644))
}

// capture sets a variable to the first match of a pattern in the given text, or else in the last
// command's standard output.
func capture(ts *testscript.TestScript, neg bool, args []string) {
	if len(args) == 2 {
		args = append(args, ts.ReadFile("stdout"))
	}
	if neg || len(args) != 3 {
		ts.Fatalf("usage: capture VARIABLE PATTERN [TEXT]")
	}
	pattern, err := regexp.Compile(args[1])
	ts.Check(err)
	match := pattern.FindString(args[2])
	if match == "" {
		ts.Fatalf("no match for %s in %q", args[1], args[2])
	}
	ts.Setenv(args[0], match)
}

// startWebServer serves the files of a directory, and sets $web to the server's HOST:PORT.
func startWebServer(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) != 1 {
		ts.Fatalf("usage: webserver DIR")
	}
	server := httptest.NewServer(http.FileServer(http.Dir(ts.MkAbs(args[0]))))
	ts.Defer(server.Close)
	ts.Setenv("web", server.Listener.Addr().String())
}

// curl stands in for "curl URL", so that the tests need no program besides Go and a shell.
func curl() {
	if err := printURL(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "curl:", err)
		os.Exit(1)
	}
}

func printURL(args []string) error {
	if len(args) != 1 {
		return errors.New("this stand-in takes one URL and no flags")
	}
	resp, err := http.Get(args[0])
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	_, err = io.Copy(os.Stdout, resp.Body)
	return err
}
