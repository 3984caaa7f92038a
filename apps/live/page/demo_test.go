//go:build unix

package main

import (
	"bufio"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// TestDemoPageInBrowser uses the page of a demo as a new user would, first in a wide window and
// then in a narrow one. If $PICTURES is set, screenshots are saved in that directory.
// wide-search.png is suitable for docs/pictures/live.png.
func TestDemoPageInBrowser(t *testing.T) {
	nodes, err := strconv.Atoi(os.Getenv("NODES"))
	if err != nil {
		nodes = 24
	}
	d := &demo{t: t, program: program(t), address: "127.0.0.1:0", seed: rand.Uint64()}
	t.Logf("seed %d", d.seed)
	d.start(nodes)
	p := page{t, open(t)}
	for _, v := range []visit{
		{page: p, demo: d, window: "wide", width: 1366, height: 768, nextNodes: nodes},
		{page: p, demo: d, window: "narrow", width: 390, height: 664, nextNodes: 4},
	} {
		t.Logf("in a %s window", v.window)
		v.arrive()
		v.searchFromCities()
		v.useForm()
		v.reload()
		v.changeCopies()
		v.publishAndKill()
		v.failOver()
		v.disconnect()
	}
}

// A visit is one pass through the page. It ends with a restart of the demo with nextNodes nodes.
type visit struct {
	page
	demo          *demo
	window        string
	width, height int64
	nextNodes     int
}

func (v visit) picture(name string) { v.page.picture(v.window + "-" + name) }

// settle waits for the result of a search. It repeats one that has timed out on a busy machine, and
// reports whether it had to.
func (v visit) settle() (repeated bool) {
	v.t.Helper()
	for {
		v.await("the search ends", `one("body").matches(".demo:not(.searching, .offline)")`)
		if v.holds("the search succeeds", `text("#headline") != "The request failed"`) {
			return repeated
		}
		if !v.holds("it has timed out", `/deadline|does not respond/.test(text("#details"))`) {
			v.t.Fatal(v.describe())
		}
		v.t.Log(v.describe())
		v.press("#next")
		repeated = true
	}
}

func (v visit) press(button string) {
	v.t.Helper()
	v.await(button+" is enabled", fmt.Sprintf(`one(%q).getAttribute("aria-disabled") == "false"`, button))
	v.do("pressing "+button, chromedp.Click(button))
}

func (v visit) searchFrom(city string) (repeated bool) {
	v.t.Helper()
	v.check("choosing "+city, fmt.Sprintf(chooseCity, city))
	return v.settle()
}

func (v visit) selectHost(city string) {
	v.t.Helper()
	v.do("selecting "+city, chromedp.Click(fmt.Sprintf(`.node[aria-label^="%s,"] .target`, city)))
	v.awaitNeighbors(city)
}

func (v visit) awaitNeighbors(city string) {
	v.t.Helper()
	v.await("the neighbor map is that of "+city, fmt.Sprintf(`text("#neighbors-name").startsWith("of %s:") && %s`, city, neighborMap))
	v.check("its entries name their cities", `all("#neighbors .filled").every(slot =>
		one('.node[aria-label^="' + slot.querySelector(".name").innerText + ',"]').dataset.id.startsWith(slot.querySelector("code").innerText.slice(0, 4)))`)
}

// checkScreen checks what the first screen shows after a search.
func (v visit) checkScreen() {
	v.t.Helper()
	v.check("the form, the result and the map share the first screen", `one("html").scrollWidth <= innerWidth &&
		["#find", "#result", "#canvas"].every(s => one(s).getBoundingClientRect().bottom + scrollY <= innerHeight)`)
	v.check("the servers and the root have labels", `all(".node.server title").every(name => all("#labels text").some(l => l.textContent.includes(name.textContent))) &&
		all("#labels text").filter(l => l.textContent.endsWith("(root)")).length == 1`)
	v.check("those labels do not cover each other", `all("#labels .strong").map(l => l.getBBox()).every((a, i, boxes) =>
		boxes.slice(0, i).every(b => Math.min(a.x + a.width - b.x, b.x + b.width - a.x, a.y + a.height - b.y, b.y + b.height - a.y) < 3))`)
}

func (v visit) arrive() {
	v.prefer("light")
	v.do("opening /", chromedp.EmulateViewport(v.width, v.height, chromedp.EmulateScale(1.5)), chromedp.Navigate("http://"+v.demo.address))
	repeated := v.settle()
	v.check("the first search runs by itself", `text("#headline").includes(" gets start.md from") && count("#arcs .chosen") == 1`)
	if !repeated {
		v.check("its lookup meets the drawn publish path", `text("#meeting").includes("met the publish path")`)
	}
	v.check("the word pointer is explained", `text("#meeting").includes("a pointer (the address of a copy)")`)
	v.check("the servers are marked", `count(".node.server") == 3 && count("#copies tr") == 3`)
	v.await("the searching node's neighbor map is shown", neighborMap)
	v.check("the touch targets are large and apart", touchTargets)
	v.checkScreen()
	if v.window == "wide" {
		v.check("the nodes have labels", `count(".node") > 24 || count("#labels text:not(.rtt)") == count(".node")`)
		v.check("nothing scrolls", `["html", "#side"].map(one).every(e => e.scrollHeight <= e.clientHeight && e.scrollWidth <= e.clientWidth)`)
	}
	v.picture("search")
	v.check("the responses are recorded", recordResponses)
	v.await("a view is recorded", `!!latest.view`)
}

// checkNearest searches from a city until it has got the nearest copy three times in a row. A busy
// machine distorts the nodes' measurements, so a single miss proves nothing here. The tests of the
// demo's package run in virtual time, and allow none.
func (v visit) checkNearest(city string) {
	v.t.Helper()
	const maxSearches = 30
	for searches, streak := 0, 0; streak < 3; searches++ {
		if searches == maxSearches {
			v.t.Fatalf("%s keeps choosing a farther copy: %s", city, v.describe())
		}
		v.searchFrom(city)
		v.check("the text agrees with the table of copies", textMatchesCopies)
		v.check("the drawn lookup from "+city+" is the one that answered first", drawnLookupAnsweredFirst)
		v.check("the publish path for "+city+" leads from the chosen server to the same key's root", drawnPublishPathMatches)
		streak++
		if !v.holds("the distances", chosenIsNearest) {
			v.t.Logf("not the nearest copy: %s", v.describe())
			streak = 0
		}
	}
}

func (v visit) searchFromCities() {
	for _, city := range []string{"São Paulo", "Dubai", "Cape Town"} {
		v.checkNearest(city)
		v.awaitNeighbors(city)
		v.checkScreen()
	}
	v.picture("cape-town")
}

func (v visit) useForm() {
	other, err := chromedp.Run(v.tab, chromedp.Evaluate[string](`document.querySelector("#names option:last-child").value`))
	if err != nil {
		v.t.Fatal(err)
	}
	v.typeName(other)
	v.searchFrom("Sydney")
	v.press("#search")
	v.settle()
	v.check("the chosen city gets the typed file", fmt.Sprintf(`text("#headline").startsWith("Sydney ") && text("#headline").includes(%[1]q) && one("#name").value == %[1]q`, other))

	v.typeName("start.md")
	v.searchFrom("Almaty") // the first in the list
	v.do("pressing an arrow key quickly", chromedp.Focus("#from"), chromedp.KeyEvent(strings.Repeat(kb.ArrowDown, 5)))
	v.settle()
	v.check("no press is dropped", `one("#from").selectedIndex == 5 && text("#headline").startsWith(one("#from").selectedOptions[0].text + " ")`)

	v.check("the searching node is known", `(window.searcher = text("#node-name")) != ""`)
	v.do("selecting by keyboard", chromedp.Focus(`.node[tabindex="0"]`), chromedp.KeyEvent(kb.ArrowLeft), chromedp.KeyEvent(kb.Enter))
	v.await("selecting does not search", `text("#node-name") != searcher && text("#headline").startsWith(searcher + " ")`)
	v.press("#search-here")
	v.settle()
	v.check("the selected node searches", `text("#headline").startsWith(text("#node-name"))`)
	v.typeName(other)
}

// reload continues with the name that useForm has typed.
func (v visit) reload() {
	v.searchFrom("Nairobi")
	v.selectHost("Lagos")
	v.press("#ring")
	v.check("the choices are kept", `(sessionStorage.file = one("#name").value) != "start.md"`)
	v.do("reloading", chromedp.Reload())
	v.settle()
	v.check("the view is the same", `one("#name").value == sessionStorage.file && text("#headline").includes(sessionStorage.file) &&
		text("#headline").startsWith("Nairobi ") && text("#node-name") == "Lagos" && one("#ring").ariaPressed == "true"`)
	v.check("the URL names them", `decodeURIComponent(location.search) == "?file=" + sessionStorage.file + "&from=Nairobi&host=Lagos&view=ring"`)
	v.awaitNeighbors("Lagos")
	v.check("the roots are marked", `count("#keys path") == 4 && count(".node.root") > 0`)
	v.check("only matching digits are highlighted", `all("#labels .match").every(m => all("#labels .key").some(k => k.textContent.startsWith("key " + m.textContent)))`)
	v.picture("ring")
	v.press("#latency")
	v.check("the responses are recorded", recordResponses)
}

func (v visit) changeCopies() {
	v.typeName("start.md")
	v.searchFrom("Auckland")
	for _, step := range []struct {
		label, verb string
		copies      int
	}{{"Add a copy", "published", 4}, {"Withdraw copy", "withdrew", 3}} {
		v.selectHost("Sydney")
		v.check("the button offers: "+step.label, fmt.Sprintf(`text("#copy") == %q`, step.label))
		v.press("#copy")
		if repeated := v.settle(); !repeated {
			v.check("the path of the change is drawn", drawnChangeMatches)
			v.check("it is explained", fmt.Sprintf(`text("#meeting").startsWith("Sydney %s its copy")`, step.verb))
		}
		v.check("it is an event", fmt.Sprintf(`text("#events li span") == "Sydney %s start.md"`, step.verb))
		v.check("the copies are current", fmt.Sprintf(`count(".node.server") == %[1]d && count("#copies tr") == %[1]d`, step.copies))
		v.check("the button keeps the focus", `document.activeElement.id == "copy"`)
		v.picture(step.verb)
		v.checkNearest("Auckland")
	}

	v.selectHost("Frankfurt")
	v.typeName("typed.md")
	v.check("the button refers to the typed name", `text("#copy") == "Add a copy"`)
	v.press("#copy")
	v.settle()
	v.check("the typed file is published", `text("#events li span") == "Frankfurt published typed.md" &&
		text("#headline").startsWith("Auckland gets typed.md from Frankfurt")`)
	v.press("#copy")
	v.settle()
	v.check("its last copy is withdrawn", `text("#headline") == "No node has typed.md" && one("#copies-card").hidden`)
}

func (v visit) failOver() {
	v.typeName("start.md")
	v.checkNearest("Tokyo")
	v.check("the button names its victim", `text("#next") == "Kill Singapore"`)
	v.press("#next")
	if repeated := v.settle(); !repeated {
		v.check("the search repeats", `text("#details").startsWith("The failover from Singapore took")`)
	}
	v.check("the victim is dead", `!!one('.node.dead[aria-label^="Singapore,"]') && count(".node.server") == 2 && !text("#headline").includes("Singapore")`)
	v.check("the button keeps the focus", `document.activeElement.id == "next"`)
	v.checkScreen()
	v.picture("killed")
	v.checkNearest("Tokyo")
	v.prefer("dark")
	v.picture("dark")
	v.prefer("light")
}

func (v visit) publishAndKill() {
	v.searchFrom("Lisbon")
	v.typeName("<b>mine</b>\r")
	v.settle()
	v.check("a new name is absent", `text("#headline") == "No node has <b>mine</b>" && text("#next") == "Publish it"`)
	v.press("#next")
	v.settle()
	v.check("it is found", `text("#headline").includes("<b>mine</b>") && count(".node.server") == 3`)
	v.check("the name stays text", `text("#events").includes("published <b>mine</b>") && count("#result b, #events b") == 0`)
	v.check("the button keeps the focus", `document.activeElement.id == "next"`)

	v.press("#kill")
	if repeated := v.settle(); !repeated {
		v.check("the page says that the searcher is replaced", `text("#details").startsWith("Lisbon was killed, so " + text("#node-name") + " searches instead.")`)
	}
	v.check("another node searches", `count(".node.dead") == 1 && text("#events").includes("searches instead of Lisbon") && !text("#headline").startsWith("Lisbon ")`)
	v.picture("replaced")
}

func (v visit) disconnect() {
	const disconnected = `text("#summary") == "Disconnected" && text("#offline").startsWith("Disconnected") && one("#offline").checkVisibility() &&
		getComputedStyle(one("main")).opacity < 1 && ["#search", "#next", "#copy", "#kill"].every(s => one(s).ariaDisabled == "true")`
	v.demo.signal(syscall.SIGSTOP)
	v.await("the page shows that the demo is suspended", disconnected)
	v.press("#ring")
	v.press("#latency")
	v.check("a click does not change that", disconnected)
	v.picture("disconnected")
	v.demo.signal(syscall.SIGCONT)
	v.await("the page reconnects", `text("#summary").includes("live nodes") && text("#offline") == ""`)

	v.demo.stop()
	v.await("the page shows that the demo has stopped", disconnected)
	if v.nextNodes < 24 { // The first restart keeps the nodes' IDs, and this one changes them.
		v.demo.seed++
	}
	v.demo.start(v.nextNodes)
	v.settle()
	v.check("the page starts over", fmt.Sprintf(`count(".node") == %[1]d && count("#from option") == %[1]d && text("#summary") == "%[1]d live nodes" &&
		text("#events").includes("restarted") && !/killed|joined|again|withdrew/.test(text("#events")) && count("#copies tr") == 3`, v.nextNodes))
	v.picture("restarted")
}

// Scripts that run in the page.
const (
	// recordResponses keeps the server's latest response for each kind of request in window.latest.
	recordResponses = `(window.latest = {}, (original => window.fetch = async (...args) => {
		const response = await original(...args);
		latest[args[0].split("?")[0].replace("unpublish", "publish")] = await response.clone().json();
		return response;
	})(window.fetch) != null)`
	// chooseCity is a format that selects a city in the form.
	chooseCity = `(one("#from").value = all("#from option").find(o => o.text == %q).value, one("#from").dispatchEvent(new Event("change")), true)`
	// chosenIsNearest compares the server in the headline with the others by their distances on the
	// globe. A tenth more and 400 km, or about 5 ms, count as equally near.
	chosenIsNearest = `(() => {
		const place = id => latest.view.nodes.find(n => n.id == id), radians = Math.PI / 180;
		const km = id => {
			const [a, b] = [latest.search.by, id].map(id => place(id).location);
			const [x, y] = [a.lat * radians, b.lat * radians];
			return 6371 * Math.acos(Math.sin(x) * Math.sin(y) + Math.cos(x) * Math.cos(y) * Math.cos((a.lon - b.lon) * radians));
		};
		const servers = all(".node.server").map(n => n.dataset.id);
		const chosen = servers.find(id => text("#headline").includes(" from " + place(id).name + ","));
		return km(chosen) <= 1.1 * Math.min(...servers.map(km)) + 400;
	})()`
	// textMatchesCopies is true if the text names the nearest copy of the table if it is not the
	// chosen one, and praises the choice only if it is.
	textMatchesCopies = `(([chosen, ...others]) => others.slice(0, 1).filter(o => o.ms < chosen.ms).every(o =>
		text("#details").includes(o.name) && !text("#details").includes("random")) && text("#next") == "Kill " + chosen.name
	)(all("#copies tr").map(row => ({name: row.cells[0].textContent, ms: parseFloat(row.cells[2].textContent)})))`
	// drawnLookupAnsweredFirst compares the arcs with the earliest pointer in the latest search.
	drawnLookupAnsweredFirst = `(({paths}) => {
		if (paths.some(p => p[0]?.pointers)) return drawn("hop") == "" && text("#meeting").includes("itself");
		const time = p => p.reduce((sum, h) => sum + h.rtt_ms + h.held_ms, 0), found = paths.filter(p => p.at(-1)?.pointers);
		return found.some(p => found.every(q => time(p) <= time(q)) && arcs(p) == drawn("hop")) && text("#meeting").includes("answered first");
	})(latest.search)`
	// drawnKey is the index of the key whose paths are drawn.
	drawnKey = `latest.search.roots.findIndex(r => text("#route-key").endsWith(r.key.slice(0, 4)))`
	// drawnPublishPathMatches compares the arcs with the traced publish path for the same key. A trace
	// may time out.
	drawnPublishPathMatches = `(p => !p?.length ? drawn("publish") == "" :
		p[0].node == latest.search.servers[0].node && p.at(-1).rule == "root" && arcs(p) == drawn("publish")
	)(latest.search.publish_paths?.[` + drawnKey + `])`
	// drawnChangeMatches does the same for the copy that was added or withdrawn in Sydney.
	drawnChangeMatches = `(p => !p?.length ? drawn("publish") == "" :
		text("#publish-path td:nth-child(2)") == "Sydney" && p.at(-1).rule == "root" && arcs(p) == drawn("publish")
	)(latest.publish?.[` + drawnKey + `])`
	// touchTargets holds for the default number of nodes; with hundreds, they must shrink.
	touchTargets = `count(".node") > 24 || all(".node .target, button, input, select").map(e => e.getBoundingClientRect()).filter(r => r.width).every((a, i, rects) =>
		Math.min(a.width, a.height) >= 24 && rects.slice(0, i).every(b => Math.hypot(a.x - b.x, a.y - b.y) >= 24))`
)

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

// A demo is a process of tapestry demo --watch, which can be started again on the same port.
type demo struct {
	t       *testing.T
	program string
	address string
	seed    uint64
	cmd     *exec.Cmd
}

// start returns when the page is ready.
func (d *demo) start(nodes int) {
	d.t.Helper()
	d.cmd = exec.Command(d.program, "demo", "--watch="+d.address, "--nodes", strconv.Itoa(nodes), "--seed", fmt.Sprint(d.seed), "--timeout", "5m")
	d.cmd.Stderr = os.Stderr
	out, err := d.cmd.StdoutPipe()
	if err == nil {
		err = d.cmd.Start()
	}
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(d.stop)
	at := regexp.MustCompile(`http://([^/]+)/live/`)
	for lines := bufio.NewScanner(out); lines.Scan(); {
		if match := at.FindStringSubmatch(lines.Text()); match != nil {
			d.address = match[1]
			return
		}
	}
	d.t.Fatal("the demo has ended: ", d.cmd)
}

func (d *demo) signal(s os.Signal) {
	d.t.Helper()
	if err := d.cmd.Process.Signal(s); err != nil {
		d.t.Fatal(err)
	}
}

func (d *demo) stop() {
	d.cmd.Process.Kill()
	d.cmd.Wait()
}
