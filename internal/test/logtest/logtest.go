// Package logtest captures log messages for tests.
package logtest

import (
	"io"
	"testing"

	"github.com/ipfs/go-log/v2"
)

// Warnings returns the warnings and errors that are logged while f runs, as lines of JSON. It
// enables the warnings of the named logger. Loggers are global, so the test must not be parallel.
func Warnings(t testing.TB, name string, f func()) (logged string) {
	t.Helper()
	level := log.Logger(name).Level().String()
	if err := log.SetLogLevel(name, "warn"); err != nil {
		t.Fatal(err)
	}
	defer log.SetLogLevel(name, level)
	pipe, output := log.NewPipeReader(log.PipeLevel(log.LevelWarn)), make(chan []byte)
	go func() {
		b, _ := io.ReadAll(pipe) // The pipe ends only with io.EOF.
		output <- b
	}()
	defer func() {
		pipe.Close()
		logged = string(<-output)
	}()
	f()
	return
}
