package fromlist

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/control"
	"github.com/tapestry-dolr/tapestry/cmd/tapestry/internal/termui"
)

// chunkSize replaces ChunkSize in tests. It is small for speed, but three failed chunks still
// exceed tapestry.MaxFailures.
const chunkSize = tapestry.MaxFailures / 2

// sendAll sends the stream to do, which stands in for the daemon, and returns the size of each
// chunk.
func sendAll(in io.Reader, do func(try int, guids []tapestry.GUID) (control.ObjectsReply, error)) (sizes []int, p *sender, err error) {
	p = &sender{lines: newLineReader(in, io.Discard, "-", chunkSize), show: func() {}}
	p.do = func(guids []tapestry.GUID) (control.ObjectsReply, error) {
		sizes = append(sizes, len(guids))
		return do(len(sizes)-1, guids)
	}
	err = p.run()
	return sizes, p, err
}

func allDone(_ int, guids []tapestry.GUID) (control.ObjectsReply, error) {
	return control.ObjectsReply{Done: len(guids)}, nil
}

func guidLines(from, to int) string {
	var b strings.Builder
	for i := from; i < to; i++ {
		fmt.Fprintf(&b, "%040x\n", i)
	}
	return b.String()
}

func TestStreamIsSplitIntoChunks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		go func() {
			io.WriteString(w, guidLines(0, 2*chunkSize+5)+"nothing\n\n# a comment\n")
			time.Sleep(time.Minute) // bubble: the input stalls in virtual time
			io.WriteString(w, guidLines(0, 7))
			w.CloseWithError(errors.New("broken"))
		}()
		began := time.Now()
		sizes, p, err := sendAll(r, allDone)
		if !slices.Equal(sizes, []int{chunkSize, chunkSize, 5, 7}) || p.lines.invalid != 1 {
			t.Errorf("chunks of %v, %d invalid", sizes, p.lines.invalid)
		}
		if want := fmt.Sprintf("-, line %d: broken", 2*chunkSize+16); err == nil || err.Error() != want {
			t.Errorf("%v, want %s", err, want)
		}
		if took := time.Since(began); took != time.Minute {
			t.Errorf("took %v", took)
		}
	})
}

func TestListFormats(t *testing.T) {
	const someCID = "QmYwAPJzv5CZsnA625s3Xf2nemtYgPpHdWEz79ojWnPbdG"
	one, two := fmt.Sprintf("%040x", 1), fmt.Sprintf("%040x", 2)
	for name, text := range map[string]string{
		"old mac":          "# mine\r" + one + "\r" + two + "\r",
		"windows":          "\uFEFF" + one + "\r\n" + two + "\r\n",
		"utf-16":           "\xFF\xFE" + strings.ReplaceAll(one+"\r\n"+two, "", "\x00")[1:],
		"spreadsheet":      "CID;Size;Name\n\"" + one + "\";12;a.txt\n" + two + ";13;b.txt\n;;\n",
		"ipfs pin ls":      someCID + " recursive\n" + someCID + " indirect\n",
		"ipfs ls":          someCID + " 1024 a.txt\n" + someCID + " - folder/\n",
		"prefixes, quotes": "0x" + one + "\n'/ipfs/" + someCID + "',\n",
	} {
		sizes, p, err := sendAll(strings.NewReader(text), allDone)
		if err != nil || !slices.Equal(sizes, []int{2}) || p.lines.invalid != 0 {
			t.Errorf("%s: chunks of %v, %d invalid, %v", name, sizes, p.lines.invalid, err)
		}
	}
	var stderr strings.Builder
	p := &sender{lines: newLineReader(strings.NewReader(one+"\n"+strings.Repeat(one+" ", 2000)+"\n"+one+" "+two+"\n"+two), &stderr, "-", chunkSize), show: func() {}}
	p.do = func(guids []tapestry.GUID) (control.ObjectsReply, error) { return allDone(0, guids) }
	const want = "-, line 2: the line is longer than 64 KiB: want one entry in each line\n-, line 3: the line lists more than one object: want one per line\n"
	if err := p.run(); err != nil || p.report.Done != 2 || stderr.String() != want {
		t.Errorf("%d done, %v, %s", p.report.Done, err, &stderr)
	}
}

// When objects trickle in, none waits longer than flushDelay.
func TestSlowStreamIsFlushed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, w := io.Pipe()
		go func() {
			for i := range 50 {
				io.WriteString(w, guidLines(i, i+1))
				time.Sleep(flushDelay / 10) // bubble: the test runs in virtual time
			}
			w.Close()
		}()
		sizes, _, err := sendAll(r, allDone)
		if err != nil || len(sizes) < 4 || slices.Max(sizes) > 12 {
			t.Errorf("chunks of %v: %v", sizes, err)
		}
	})
}

// Every object is counted as done or failed, whichever requests fail and however.
func TestReportAccountsForEveryObject(t *testing.T) {
	timeout := &control.Error{Code: control.Timeout, Message: "timeout"}
	gone := &control.Error{Code: control.NoDaemon, Message: "gone"}
	full := &control.Error{Code: control.Limit, Message: "full"}
	for name, c := range map[string]struct {
		do    func(try int) (control.ObjectsReply, error)
		tries int
		done  int
		err   error
	}{
		"one chunk times out":          {func(try int) (a control.ObjectsReply, err error) { return failAt(try, timeout, 2) }, 6, 5 * chunkSize, nil},
		"its retry times out":          {func(try int) (a control.ObjectsReply, err error) { return failAt(try, timeout, 2, 5) }, 6, 4 * chunkSize, timeout},
		"two in a row":                 {func(try int) (a control.ObjectsReply, err error) { return failAt(try, timeout, 2, 3) }, 4, 2 * chunkSize, timeout},
		"the last chunk":               {func(try int) (a control.ObjectsReply, err error) { return failAt(try, timeout, 4) }, 6, 5 * chunkSize, nil},
		"the last chunk and its retry": {func(try int) (a control.ObjectsReply, err error) { return failAt(try, timeout, 4, 5) }, 6, 4 * chunkSize, timeout},
		"the last chunk and another":   {func(try int) (a control.ObjectsReply, err error) { return failAt(try, timeout, 2, 4) }, 7, 5 * chunkSize, nil},
		"the daemon exits":             {func(try int) (a control.ObjectsReply, err error) { return failAt(try, gone, 2) }, 3, 2 * chunkSize, gone},
		"the overlay is full":          {func(try int) (a control.ObjectsReply, err error) { return failAt(try, full, 3) }, 4, 3 * chunkSize, full},
		"incomplete replies":           {func(int) (control.ObjectsReply, error) { return control.ObjectsReply{Done: chunkSize - 7}, nil }, 5, 5 * (chunkSize - 7), nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // in real time, a loaded host would flush partial chunks
				sizes, p, err := sendAll(strings.NewReader(guidLines(0, 5*chunkSize)), func(try int, _ []tapestry.GUID) (control.ObjectsReply, error) { return c.do(try) })
				r := p.report
				if !errors.Is(err, c.err) || len(sizes) != c.tries || r.Done != c.done || r.total() != 5*chunkSize {
					t.Errorf("%d chunks, %d done, %d failed and %d more: %v", len(sizes), r.Done, len(r.Failed), r.More, err)
				}
				if failure := (Operation{Verb: "published"}).failure(r, err); (failure == nil) != (c.done == 5*chunkSize) {
					t.Errorf("command error: %v", failure)
				}
			})
		})
	}
}

// If nothing has succeeded and the last chunk times out, there is no retry: the daemon has already
// tried for the full timeout.
func TestNoRetryIfNothingSucceeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		timeout := &control.Error{Code: control.Timeout, Message: "timeout"}
		sizes, p, err := sendAll(strings.NewReader(guidLines(0, 7)), func(int, []tapestry.GUID) (a control.ObjectsReply, err error) { return a, timeout })
		if !errors.Is(err, timeout) || !slices.Equal(sizes, []int{7}) || p.report.failed() != 7 {
			t.Errorf("chunks of %v, %d failed: %v", sizes, p.report.failed(), err)
		}
	})
}

func failAt(try int, err error, when ...int) (control.ObjectsReply, error) {
	if slices.Contains(when, try) {
		return control.ObjectsReply{}, err
	}
	return control.ObjectsReply{Done: chunkSize}, nil
}

func TestRun(t *testing.T) {
	for _, c := range []struct{ name, list, stdout, stderr, err string }{
		{"valid", guidLines(0, 3), `"done":3,"failed":[],"more":0,"invalid":0,`, "", ""},
		{"empty", "# nothing\n", `"done":0,`, "list.txt lists no objects\n", ""},
		{"invalid line", guidLines(0, 1) + "x\n", `"done":1,"failed":[],"more":0,"invalid":1,`, "list.txt, line 2: ", "1 line of list.txt could not be parsed"},
	} {
		var stdout, stderr strings.Builder
		err := Run(&termui.UI{Out: &stdout, Err: &stderr, JSON: true}, strings.NewReader(c.list), Operation{
			Source: "list.txt", Verb: "published",
			Send: func(guids []tapestry.GUID) (control.ObjectsReply, error) { return allDone(0, guids) },
		})
		if !strings.Contains(stdout.String(), c.stdout) || !strings.HasPrefix(stderr.String(), c.stderr) {
			t.Errorf("%s: stdout %q, stderr %q; want %q, %q", c.name, &stdout, &stderr, c.stdout, c.stderr)
		}
		if (err != nil) != (c.err != "") || (err != nil && err.Error() != c.err) {
			t.Errorf("%s: error %v, want %q", c.name, err, c.err)
		}
	}
}

func TestChunksConsistOfFullBatchesOfOneDigit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var list strings.Builder
		for i := range 8 * chunkSize {
			fmt.Fprintf(&list, "%x%039x\n", i%16, i)
		}
		sizes, p, err := sendAll(strings.NewReader(list.String()), func(try int, guids []tapestry.GUID) (control.ObjectsReply, error) {
			for batch := range slices.Chunk(guids, chunkSize/batchesPerChunk) {
				if slices.ContainsFunc(batch, func(g tapestry.GUID) bool { return g[0] != batch[0][0] }) {
					t.Errorf("chunk %d mixes digits in a batch", try)
				}
			}
			return allDone(try, guids)
		})
		if err != nil || len(sizes) != 8 || p.report.Done != 8*chunkSize {
			t.Errorf("chunks of %v: %v", sizes, err)
		}
	})
}
