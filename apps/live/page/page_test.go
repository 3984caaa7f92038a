package main

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
)

func TestScriptIsUpToDate(t *testing.T) {
	script, err := bundle()
	if err != nil {
		t.Fatal(err)
	}
	if now, err := os.ReadFile("../static/page.js"); err != nil || !bytes.Equal(now, script) {
		t.Errorf("static/page.js is out of date (%v): run go run . here", err)
	}
}

// Scripts that run in the page.
const (
	// helpers precedes every condition.
	helpers = `const one = s => document.querySelector(s), all = s => [...document.querySelectorAll(s)],
		count = s => all(s).length, text = s => one(s)?.textContent ?? "",
		arcs = path => path.slice(1).map((hop, i) => path[i].node + " " + hop.node).sort().join(),
		drawn = kind => all("#arcs ." + kind).map(a => a.dataset.ends).sort().join();`
	// settled is true once a search has found a server.
	settled = `count("#copies .chosen") == 1`
	// neighborMap is true if the map belongs to the selected node, and each slot's ID fits its place.
	neighborMap = `count("#neighbors .filled") > 0 && all("#neighbors tr").every((row, level) => row.cells.length == 17 &&
		[...row.querySelectorAll("code")].every((slot, digit) =>
			slot.textContent.startsWith(one('.node[aria-pressed="true"]').dataset.id.slice(0, level) + digit.toString(16))))`
)

// A page is a browser tab whose methods fail the test.
type page struct {
	t   *testing.T
	tab context.Context
}

func (p page) do(what string, actions ...chromedp.Action[chromedp.Void]) {
	p.t.Helper()
	if err := chromedp.Do(p.tab, actions...); err != nil {
		p.t.Fatalf("%s: %v", what, err)
	}
}

func (p page) holds(what, condition string) bool {
	p.t.Helper()
	ok, err := chromedp.Run(p.tab, chromedp.Evaluate[bool]("(() => {"+helpers+"return "+condition+"})()"))
	if err != nil {
		p.t.Fatalf("%s: %v", what, err)
	}
	return ok
}

// check reports an error unless a JavaScript condition is true.
func (p page) check(what, condition string) {
	p.t.Helper()
	if !p.holds(what, condition) {
		p.t.Errorf("not true: %s\n%s", what, p.describe())
	}
}

// describe returns the main text of the page.
func (p page) describe() string {
	text, err := chromedp.Run(p.tab, chromedp.Evaluate[string](
		`["summary", "headline", "details", "meeting", "copies"].map(id => document.getElementById(id)?.textContent).join(" | ")`))
	if err != nil {
		return err.Error()
	}
	return text
}

// awaitTimeout only ends a test that would otherwise hang.
const awaitTimeout = 3 * time.Minute

// await waits until a JavaScript condition is true.
func (p page) await(what, condition string) {
	p.t.Helper()
	deadline := time.Now().Add(awaitTimeout)
	for poll := time.Tick(100 * time.Millisecond); !p.holds(what, condition); {
		if time.Now().After(deadline) {
			p.picture("failure")
			p.t.Fatalf("never true: %s\n%s", what, p.describe())
		}
		<-poll
	}
}

func (p page) typeName(name string) {
	p.t.Helper()
	p.check("selecting the name", `(one("#name").focus(), one("#name").select(), true)`)
	p.do("typing "+name, chromedp.KeyEvent(name))
}

func (p page) prefer(colors string) {
	p.t.Helper()
	if _, err := chromedp.Call(p.tab, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: colors}, {Name: "prefers-reduced-motion", Value: "reduce"}},
	}); err != nil {
		p.t.Fatal(err)
	}
}

// open returns a browser tab. Exceptions and browser log entries fail the test, except for the
// failed requests that the page must handle.
func open(t *testing.T) context.Context {
	t.Helper()
	options := append(chromedp.DefaultExecAllocatorOptions[:], chromedp.Flag("disable-quic", true), chromedp.WindowSize(1400, 1000))
	if os.Getuid() == 0 {
		options = append(options, chromedp.NoSandbox) // Chrome refuses to run as root with its sandbox
	}
	browser, stop := chromedp.NewExecAllocator(t.Context(), options...)
	t.Cleanup(stop)
	tab, stop := chromedp.NewContext(browser)
	t.Cleanup(stop)
	tab, stop = context.WithTimeout(tab, 20*time.Minute)
	t.Cleanup(stop)
	if err := chromedp.Listen(tab, func(ev any) {
		switch ev := ev.(type) {
		case *runtime.EventExceptionThrown:
			t.Errorf("the script failed: %v", ev.ExceptionDetails)
		case *log.EventEntryAdded:
			if !strings.Contains(ev.Entry.Text, "net::ERR_") && !strings.Contains(ev.Entry.Text, "status of 502") {
				t.Errorf("browser log: %s %s", ev.Entry.Text, ev.Entry.URL)
			}
		}
	}); err != nil {
		t.Fatal(err)
	}
	return tab
}

func (p page) picture(name string) {
	t, tab := p.t, p.tab
	t.Helper()
	dir := os.Getenv("PICTURES")
	if dir == "" {
		return
	}
	png, err := chromedp.Run(tab, chromedp.FullScreenshot(100))
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, name+".png"), png, 0o644); err != nil {
		t.Fatal(err)
	}
}
