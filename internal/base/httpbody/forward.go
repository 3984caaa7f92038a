package httpbody

import (
	"io"
	"net/http"
	"sync/atomic"
	"time"
)

// Forward calls a handler that passes r.Body to an http.RoundTripper, so that neither the response
// nor its abortion waits for the rest of an upload. Package http reads that rest when the body is
// closed, before it writes a response, and after a panic.
//
// Forward replaces r.Body. A response that begins before the body has ended closes the connection.
func Forward(w http.ResponseWriter, r *http.Request, handle http.HandlerFunc) {
	if r.ContentLength == 0 {
		handle(w, r)
		return
	}
	control := http.NewResponseController(w)
	_ = control.EnableFullDuplex() // Some writers lack this method, and deadlines.
	u := &upload{in: r.Body}
	aborted := true
	defer func() {
		if aborted {
			_ = control.SetReadDeadline(time.Now())
			u.in.Close() // The server would clear the deadline of a pending read, and then close.
		}
	}()
	r.Body = io.NopCloser(u)
	handle(uploadWriter{w, u}, r)
	aborted = false
}

// An upload is a request's body that another goroutine reads.
type upload struct {
	in    io.ReadCloser
	ended atomic.Bool
}

func (u *upload) Read(p []byte) (int, error) {
	n, err := u.in.Read(p)
	if err == io.EOF {
		u.ended.Store(true)
	}
	return n, err
}

// An uploadWriter prevents the reuse of a connection with an unfinished upload. The server
// interrupts a read that outlasts the handler, which cancels all later requests on the connection.
type uploadWriter struct {
	http.ResponseWriter
	upload *upload
}

func (w uploadWriter) WriteHeader(status int) {
	if status >= http.StatusOK && !w.upload.ended.Load() {
		w.Header().Set("Connection", "close")
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w uploadWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
