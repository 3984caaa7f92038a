package main

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/cdproto/log"
	"github.com/chromedp/cdproto/runtime"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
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

// TestPageInBrowser opens the page of a demo and checks that a lookup is drawn, that a killed node
// turns grey and that the browser logs no errors. If $PICTURES is set, screenshots are saved in
// that directory.
func TestPageInBrowser(t *testing.T) {
	url := demo(t, os.Getenv("NODES"))
	tab := open(t)
	do := func(what string, actions ...chromedp.Action[chromedp.Void]) {
		t.Helper()
		if err := chromedp.Do(tab, actions...); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
	}
	number := func(script string) int {
		t.Helper()
		n, err := chromedp.Run(tab, chromedp.Evaluate[int](script))
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	prefer := func(colors string) {
		t.Helper()
		if _, err := chromedp.Call(tab, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
			Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: colors}, {Name: "prefers-reduced-motion", Value: "reduce"}},
		}); err != nil {
			t.Fatal(err)
		}
	}
	prefer("light")
	do("opening", chromedp.Navigate(url), chromedp.WaitVisible(`#ring .node.chosen`), chromedp.WaitVisible(`#objects button`))
	if count := number(nodes); count < 10 {
		t.Errorf("%d nodes are drawn", count)
	}
	picture(t, tab, "overlay")
	do("searching", chromedp.SendKeys(`#name`, "protocol.md\r"), chromedp.WaitVisible(`#ring .node.server`), chromedp.WaitVisible(`#answer table`))
	picture(t, tab, "search")
	do("publishing", chromedp.SetValue(`#name`, "<b>mine</b>"), chromedp.Click(`#publish`), chromedp.WaitVisible(`#objects li:first-child button[aria-pressed="true"]`))
	if text, err := chromedp.Run(tab, chromedp.Text(`#objects li:first-child`)); err != nil || text != "<b>mine</b>" {
		t.Errorf("the first object is %q: %v", text, err)
	}
	do("killing", chromedp.Click(`#kill`), chromedp.WaitVisible(`#ring .node.gone`))
	do("by keyboard", chromedp.Focus(`#ring .node[tabindex="0"]`), chromedp.KeyEvent(kb.ArrowRight), chromedp.KeyEvent(kb.Enter),
		chromedp.WaitVisible(`#ring .node.chosen:not(.gone)`))
	picture(t, tab, "killed")
	if _, err := chromedp.Run(tab, chromedp.Evaluate[int](killThird, chromedp.EvalAwaitPromise)); err != nil {
		t.Fatal(err)
	}
	if _, err := chromedp.Run(tab, chromedp.Poll[bool](thirdGone, chromedp.WithPollingTimeout(0))); err != nil {
		t.Fatalf("%d of %d nodes are grey: %v", number(gone), number(nodes), err)
	}
	do("searching again", chromedp.SendKeys(`#name`, "\r"), chromedp.WaitVisible(`#answer table`))
	picture(t, tab, "third")
	prefer("dark")
	picture(t, tab, "dark")
	do("on a phone", chromedp.EmulateViewport(390, 844))
	if width := number(`document.documentElement.scrollWidth`); width > 390 {
		t.Errorf("the page is %d wide on a phone of 390", width)
	}
	picture(t, tab, "phone")
}

// Scripts that run in the page. They count all nodes and the grey (dead) ones, and kill every third
// node that is neither selected nor dead.
const (
	nodes     = `document.querySelectorAll("#ring .node").length`
	gone      = `document.querySelectorAll("#ring .node.gone").length`
	thirdGone = gone + " >= Math.floor(" + nodes + " / 3)"
	killThird = `Promise.all([...document.querySelectorAll("#ring .node:not(.gone):not(.chosen)")].filter((_, i) => i % 3 == 0).map(n =>
		fetch("kill", {method: "POST", headers: {"Content-Type": "application/json"}, body: JSON.stringify(n.dataset.id)}))).then(() => 0)`
)

// open returns a browser tab. Exceptions and browser log entries fail the test.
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
	tab, stop = context.WithTimeout(tab, 3*time.Minute)
	t.Cleanup(stop)
	if err := chromedp.Listen(tab, func(ev any) {
		switch ev := ev.(type) {
		case *runtime.EventExceptionThrown:
			t.Errorf("the script failed: %v", ev.ExceptionDetails)
		case *log.EventEntryAdded:
			t.Errorf("browser log: %s %s", ev.Entry.Text, ev.Entry.URL)
		}
	}); err != nil {
		t.Fatal(err)
	}
	return tab
}

func picture(t *testing.T, tab context.Context, name string) {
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

// demo starts tapestry demo --watch and returns the URL of its page.
func demo(t *testing.T, nodes string) string {
	t.Helper()
	if nodes == "" {
		nodes = "24"
	}
	program := filepath.Join(t.TempDir(), "tapestry")
	build := exec.Command("go", "build", "-o", program, "./cmd/tapestry")
	build.Dir = "../../../.."
	if text, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", build, err, text)
	}
	cmd := exec.Command(program, "demo", "--watch", "--nodes", nodes)
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
	at := regexp.MustCompile(`http://\S+`)
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if url := at.FindString(lines.Text()); url != "" {
			return url
		}
	}
	t.Fatal(fmt.Sprint("the demo has ended: ", strings.Join(cmd.Args, " ")))
	return ""
}
