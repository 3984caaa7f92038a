package files

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
)

func newTestWriter(f *format, header http.Header) (*indexWriter, *httptest.ResponseRecorder) {
	got := httptest.NewRecorder()
	w := newIndexWriter(got, httptest.NewRequest("GET", "/", nil), f, links{base: &url.URL{Scheme: "https", Host: "a.example"}})
	w.Header().Set("Content-Type", "text/html; json")
	maps.Copy(w.Header(), header)
	return w, got
}

// However an index is cut into writes, its links are rewritten, and little is held back.
func TestIndexFlows(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 2))
		for i, entry := range []string{`<a href="https://a.example/b.whl">`, `"tarball" : "https://a.example/b.tgz"`, `"dl": "https://a.example/b"`, "- https://a.example/b.tgz "} {
			var index string
			for range 200 {
				index += entry + strings.Repeat("x", rng.IntN(2)*rng.IntN(2*maxLink)) + []string{" ", "\n", ">", "} "}[rng.IntN(4)]
			}
			w, got := newTestWriter(&formats[i], nil)
			for sent := 0; sent < len(index); {
				n := min(1+rng.IntN(1<<rng.IntN(14)), len(index)-sent)
				io.WriteString(w, index[sent:sent+n])
				sent += n
				synctest.Wait()
				if got.Body.Len() < sent-maxLink-200 { // A relative link is a byte shorter.
					t.Fatalf("%s: the client has %d of %d bytes", entry, got.Body.Len(), sent)
				}
			}
			w.finish()
			at := map[bool]string{true: "http://example.com"}[formats[i].absolute] + "/https/"
			if got.Body.String() != strings.ReplaceAll(index, "https://", at) {
				t.Errorf("%s: %d links are left", entry, strings.Count(got.Body.String(), "https://"))
			}
		}
	})
}

// The decoder returns nothing before the end of a block.
func TestCompressedIndexFlows(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var zipped bytes.Buffer
		zipper := gzip.NewWriter(&zipped)
		io.WriteString(zipper, strings.Repeat("an index ", 100))
		zipper.Close()
		w, got := newTestWriter(&formats[0], http.Header{"Content-Encoding": {"gzip"}})
		defer w.finish()
		w.WriteHeader(http.StatusOK)
		for i, b := range zipped.Bytes() {
			synctest.Wait()
			before := got.Body.Len()
			w.Write([]byte{b})
			synctest.Wait()
			if got.Body.Len() == before {
				t.Errorf("the client gets nothing after byte %d", i)
			}
		}
	})
}

func TestIncompleteIndexIsAborted(t *testing.T) {
	t.Parallel()
	var zipped bytes.Buffer
	zipper := gzip.NewWriter(&zipped)
	io.WriteString(zipper, "index")
	zipper.Close()
	coded := http.Header{"Content-Encoding": {"gzip"}}
	for _, c := range []struct {
		header  http.Header
		body    string
		aborted bool
	}{
		{http.Header{"Content-Length": {"5"}}, "index", false}, {http.Header{"Content-Length": {"6"}}, "index", true}, {nil, "", false},
		{coded, zipped.String(), false}, {coded, zipped.String()[:zipped.Len()-1], true}, {coded, "no gzip at all", true},
	} {
		func() {
			defer func() {
				if p := recover(); (p == http.ErrAbortHandler) != c.aborted {
					t.Errorf("%v, %q: %v", c.header, c.body, p)
				}
			}()
			w, _ := newTestWriter(&formats[0], c.header)
			io.WriteString(w, c.body)
			w.finish()
		}()
	}
}

func TestIndexWithLongTag(t *testing.T) {
	t.Parallel()
	for size, rewritten := range map[int]bool{maxTag: true, maxTag + 1: false} { // unordered: each is checked on its own
		const start, end = `<a href="/`, `">`
		index := "text" + start + strings.Repeat("x", size-len(start+end)) + end + "<a href=/b>"
		w, got := newTestWriter(&formats[0], nil)
		io.WriteString(w, index)
		w.finish()
		want := strings.Replace(index, "=/b", `="/https/a.example/b"`, 1)
		if rewritten {
			want = strings.Replace(want, "/x", "/https/a.example/x", 1)
		}
		if got.Body.String() != want {
			t.Errorf("a tag of %d bytes: got %.40q with %d bytes", size, got.Body, got.Body.Len())
		}
	}
}

func TestIndexKeepsRestOfTag(t *testing.T) {
	t.Parallel()
	for _, tag := range []string{
		"<A\nHREF = %s data-yanked data-requires-python='>=3' >", `<a title='href="/t" &eacute;' data-href=/d x="y"href=%s />`,
		"<title/><a href=%s>", "<script src=s /><a href=%s>", "<noscript><a href=%s></noscript>", "<a title=it's href=%s>",
		`<script>if(i<n) go("?page="+i, "<!--")</script><a href=%s>`,
	} {
		w, got := newTestWriter(&formats[0], nil)
		fmt.Fprintf(w, tag, "/b")
		w.finish()
		if want := fmt.Sprintf(tag, `"/https/a.example/b"`); got.Body.String() != want {
			t.Errorf("got %s, want %s", got.Body, want)
		}
	}
}
