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

// TestDemoPageInBrowser uses the page of a demo as a new user would. If $PICTURES is set,
// screenshots are saved in that directory.
func TestDemoPageInBrowser(t *testing.T) {
	url := demo(t, os.Getenv("NODES"))
	p := page{t, open(t)}
	p.prefer("light")
	p.do("opening /", chromedp.EmulateViewport(1366, 768), chromedp.Navigate(strings.TrimSuffix(url, "live/")))
	p.await("the first search runs by itself", settled+` && text("#headline").includes(" gets start.md from") && count("#arcs .chosen") == 1`)
	p.check("its lookup meets the drawn publish path", `text("#meeting").includes("met the publish path")`)
	p.check("the servers are marked", `count(".node.server") == 3 && count("#copies tr") == 3`)
	p.check("the nodes have labels", `count(".node") > 24 || count("#labels text:not(.rtt)") == count(".node")`)
	p.check("the searching node's neighbor map is shown", neighborMap)
	p.check("nothing scrolls", `["html", "#side"].map(one).every(e => e.scrollHeight <= e.clientHeight && e.scrollWidth <= e.clientWidth)`)
	p.check("the touch targets are large and apart", touchTargets)
	p.picture("search")

	p.check("the responses are recorded", recordSearches)
	for _, city := range []string{"Helsinki", "Sydney", "Bogotá", "Lisbon"} {
		p.check("searching from "+city, fmt.Sprintf(searchFrom, city))
		p.await(city+" has searched", fmt.Sprintf(`!!window.traced && %s && text("#headline").startsWith(%q)`, settled, city))
		p.check("the drawn lookup from "+city+" is the one that answered first", drawnLookupAnsweredFirst)
		p.check("the publish path for "+city+" leads from the chosen server to the same key's root", drawnPublishPathMatches)
	}

	p.do("opening the ring", chromedp.Click(`#ring`))
	p.await("the roots are marked", `count("#keys path") == 4 && count(".node.root") > 0`)
	p.check("only matching digits are highlighted", `all("#labels .match").every(m => all("#labels .key").some(k => k.textContent.startsWith("key " + m.textContent)))`)
	p.picture("ring")

	p.check("a copy is chosen", `(window.victim = text("#copies .chosen td")) != ""`)
	p.do("killing", chromedp.Click(`#latency`), chromedp.Click(`#kill-nearest`))
	p.await("the search repeats", settled+` && text("#details").startsWith("The failover from " + victim + " took")`)
	p.check("the dead server is not named", `!text("#headline").includes(victim + ",") && count(".node.dead") == 1 && count(".node.server") == 2`)
	p.picture("killed")
	p.prefer("dark")
	p.picture("dark")

	p.do("selecting by keyboard", chromedp.Focus(`.node[tabindex="0"]`), chromedp.KeyEvent(kb.ArrowLeft), chromedp.KeyEvent(kb.Enter))
	p.await("selecting does not search", `text("#node-name") != "Lisbon" && text("#headline").startsWith("Lisbon now gets")`)
	p.await("the selected node's neighbor map is shown", neighborMap)
	p.do("searching from there", chromedp.Click(`#search-here`))
	p.await("the selected node searches", settled+` && text("#headline").startsWith(text("#node-name"))`)

	p.do("searching for a new name", chromedp.SetValue(`#name`, "<b>mine</b>"), chromedp.SendKeys(`#name`, "\r"))
	p.await("it is absent", `text("#headline") == "No node has <b>mine</b>"`)
	p.do("publishing", chromedp.Click(`#publish`))
	p.await("it is found", settled+` && text("#headline").includes("<b>mine</b>") && count(".node.server") == 3`)

	p.check("the searching node is known", `(window.victim = text("#node-name")) != ""`)
	p.do("killing the searching node", chromedp.Click(`#kill`))
	p.await("another node searches", settled+` && count(".node.dead") == 2 && !text("#headline").startsWith(victim + " ")`)

	p.do("on a phone", chromedp.EmulateViewport(390, 844))
	p.await("the page fits a phone", `one("html").scrollWidth <= 390 && all(".node").every(n => n.getBoundingClientRect().right <= 391)`)
	p.check("the touch targets are large and apart", touchTargets)
	p.picture("phone")
}

// Scripts that run in the page.
const (
	// helpers precedes every condition.
	helpers = `const one = s => document.querySelector(s), all = s => [...document.querySelectorAll(s)],
		count = s => all(s).length, text = s => one(s)?.textContent ?? "",
		arcs = path => path.slice(1).map((hop, i) => path[i].node + " " + hop.node).sort().join();`
	// settled is true once a search has found a server.
	settled = `count("#copies .chosen") == 1`
	// recordSearches keeps the server's response to the latest search in window.traced.
	recordSearches = `(original => window.fetch = async (...args) => {
		const response = await original(...args);
		if (args[0].startsWith("search")) window.traced = await response.clone().json();
		return response;
	})(window.fetch) != null`
	// searchFrom is a format that repeats the search from the node with a given name.
	searchFrom = `(window.traced = null, one("#from").value = all("#from option").find(o => o.text == %q).value,
		one("#from").dispatchEvent(new Event("change")))`
	// drawnLookupAnsweredFirst compares the arcs with the earliest pointer in window.traced.
	drawnLookupAnsweredFirst = `(() => {
		const drawn = all("#arcs .hop").map(a => a.dataset.ends).sort().join();
		if (traced.paths.some(p => p[0]?.pointers)) return drawn == "" && text("#meeting").includes("itself");
		const time = p => p.reduce((sum, h) => sum + h.rtt_ms + h.held_ms, 0), found = traced.paths.filter(p => p.at(-1)?.pointers);
		return found.some(p => found.every(q => time(p) <= time(q)) && arcs(p) == drawn) && text("#meeting").includes("answered first");
	})()`
	// drawnPublishPathMatches compares the arcs with the traced publish path for the same key.
	drawnPublishPathMatches = `(p => p[0].node == traced.servers[0].node && p.at(-1).rule == "root" &&
		arcs(p) == all("#arcs .publish").map(a => a.dataset.ends).sort().join()
	)(traced.publish_paths[traced.roots.findIndex(r => text("#route-key").endsWith(r.key.slice(0, 4)))])`
	// neighborMap is true if the map belongs to the selected node, and each slot's ID fits its place.
	neighborMap = `count("#neighbors .filled") > 0 && all("#neighbors tr").every((row, level) => row.cells.length == 17 &&
		[...row.querySelectorAll("code")].every((slot, digit) =>
			slot.textContent.startsWith(one('.node[aria-pressed="true"]').dataset.id.slice(0, level) + digit.toString(16))))`
	// touchTargets holds for the default number of nodes; with hundreds, they must shrink.
	touchTargets = `count(".node") > 24 || all(".node .target, button, input, select").map(e => e.getBoundingClientRect()).filter(r => r.width).every((a, i, rects) =>
		Math.min(a.width, a.height) >= 24 && rects.slice(0, i).every(b => Math.hypot(a.x - b.x, a.y - b.y) >= 24))`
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
		p.t.Errorf("not true: %s", what)
	}
}

// await waits until a JavaScript condition is true, or the tab times out.
func (p page) await(what, condition string) {
	p.t.Helper()
	for poll := time.Tick(100 * time.Millisecond); !p.holds(what, condition); {
		<-poll
	}
}

func (p page) prefer(colors string) {
	p.t.Helper()
	if _, err := chromedp.Call(p.tab, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
		Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: colors}, {Name: "prefers-reduced-motion", Value: "reduce"}},
	}); err != nil {
		p.t.Fatal(err)
	}
}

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

// program returns the path of the tapestry command: $TAPESTRY, or else a new build.
func program(t *testing.T) string {
	t.Helper()
	if path := os.Getenv("TAPESTRY"); path != "" {
		return path
	}
	path := filepath.Join(t.TempDir(), "tapestry")
	build := exec.Command("go", "build", "-o", path, "./cmd/tapestry")
	build.Dir = "../../.."
	if text, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", build, err, text)
	}
	return path
}

// demo starts tapestry demo --watch and returns the URL of its page.
func demo(t *testing.T, nodes string) string {
	t.Helper()
	if nodes == "" {
		nodes = "24"
	}
	cmd := exec.Command(program(t), "demo", "--watch", "--nodes", nodes)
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
