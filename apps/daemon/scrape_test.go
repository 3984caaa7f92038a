package daemon

import (
	"io"
	"net/http"
	"net/http/httptest"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
)

// barrierWriter is a client that reads only when all clients have a response.
type barrierWriter struct {
	http.ResponseWriter
	all *sync.WaitGroup
}

func (w barrierWriter) Write(p []byte) (int, error) {
	w.all.Done()
	w.all.Wait()
	return len(p), nil
}

func TestOneAtATimeDoesNotWaitForClients(t *testing.T) {
	var running atomic.Int32
	h := oneAtATime(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		n := running.Add(1)
		defer running.Add(-1)
		if n > 1 {
			t.Errorf("%d concurrent calls", n)
		}
		runtime.Gosched()
		io.WriteString(w, "metrics")
	}))
	var responses sync.WaitGroup
	responses.Add(20)
	for range 20 {
		go h.ServeHTTP(barrierWriter{httptest.NewRecorder(), &responses}, nil)
	}
	responses.Wait()
}
