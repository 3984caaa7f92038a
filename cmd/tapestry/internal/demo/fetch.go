package demo

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/tapestry-dolr/tapestry"
	"github.com/tapestry-dolr/tapestry/apps/files/content"
	"github.com/tapestry-dolr/tapestry/internal/base/job"
)

// A download is one fetch of an object by a client.
type download struct {
	client *member
	object object

	from     *member // the server that sent the file; nil unless it was verified
	took     time.Duration
	complete bool // all bytes arrived, although their hash may be wrong
	err      error

	// The round-trip times from the client, which measure sets.
	rtts    map[*member]time.Duration // to each live server
	chosen  time.Duration             // to the server that sent the file
	nearest time.Duration             // to the nearest server
	random  time.Duration             // mean over all servers

	// The results of a message to the object, which sendMessage sets.
	hops    int
	stretch float64 // its round-trip time divided by nearest
}

const (
	openTimeout = 8 * time.Second        // for the first attempt to find a server and open a stream to it
	retryDelay  = 200 * time.Millisecond // between two attempts
)

// retry calls f until it succeeds or the demo's timeout has passed, and returns its last error. On
// a busy machine, any step may fail at first.
func (s *cluster) retry(ctx context.Context, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	err := f(ctx)
	for err != nil && job.Sleep(ctx, retryDelay) {
		err = f(ctx)
	}
	return err
}

// fetch downloads and verifies o on client. It retries while the overlay routes around failures.
func (s *cluster) fetch(ctx context.Context, client *member, o object) *download {
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	d, began := &download{client: client, object: o}, time.Now()
	timeout := openTimeout
	err := s.attempt(ctx, d, timeout)
	for err != nil && !d.complete && !isFinal(err, o) && job.Sleep(ctx, retryDelay) {
		timeout = min(2*timeout, s.cfg.Timeout)
		err = s.attempt(ctx, d, timeout)
	}
	if d.took = time.Since(began); err != nil {
		d.err = fmt.Errorf("%s: fetch %s (%s): %w", client.name, o.name, o.item.GUID.Short(), err)
	}
	return d
}

// isFinal reports whether err rightly says that o has no server. A busy one may be taken for dead.
func isFinal(err error, o object) bool {
	return errors.Is(err, tapestry.ErrNotFound) && !(errors.As(err, new(*tapestry.SilentError)) && len(living(o.servers)) > 0)
}

// attempt reads the file once and checks its hash. timeout limits the opening.
func (s *cluster) attempt(ctx context.Context, d *download, timeout time.Duration) error {
	item := d.object.item
	body, from, err := s.open(ctx, d.client, d.object, timeout)
	if err != nil {
		return err
	}
	defer body.Close()
	hash := sha256.New()
	size, err := io.Copy(hash, body)
	if err != nil {
		return err
	}
	if d.complete = size == item.Size; !bytes.Equal(hash.Sum(nil), item.SHA256) {
		return fmt.Errorf("%s sent %d bytes with the wrong hash", from.name, size)
	}
	d.from = from
	return nil
}

// open opens o on its nearest server, which is the client itself if it has a copy.
func (s *cluster) open(ctx context.Context, client *member, o object, timeout time.Duration) (io.ReadCloser, *member, error) {
	if slices.Contains(o.servers, client) {
		file, err := o.item.Open(ctx)
		return file, client, err
	}
	opening, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	// Fresh queries the roots, which know all servers, so the nearest of all is chosen.
	stream, server, err := client.node.OpenStream(opening, o.item.GUID, content.App, tapestry.Fresh())
	if err != nil {
		return nil, nil, err
	}
	context.AfterFunc(ctx, func() { _ = stream.Reset() })
	return stream, s.member(server.ID), nil
}

// plan returns a download for each object, with a random client.
func (s *cluster) plan(objects []object) []*download {
	var all []*download
	for _, o := range objects {
		clients := s.clients(o)
		all = append(all, &download{client: clients[s.rand.IntN(len(clients))], object: o})
	}
	return all
}
