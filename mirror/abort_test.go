package mirror

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/tapestry-dolr/tapestry/internal/test/ostest"
)

func TestAbortResetsConnection(t *testing.T) {
	ostest.SkipInWine(t, "the error of a reset that has arrived before the read")
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		defer resetOnPanic(w)
		io.WriteString(w, "a part")
		http.NewResponseController(w).Flush()
		if r.URL.Path == "/aborted" {
			panic(http.ErrAbortHandler)
		}
	}))
	defer server.Close()
	for _, path := range []string{"/whole", "/aborted"} {
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		fmt.Fprintf(conn, "GET %s HTTP/1.0\r\n\r\n", path)
		if _, err := io.ReadAll(conn); (err == nil) != (path == "/whole") {
			t.Errorf("%s: error %v", path, err)
		}
	}
}
