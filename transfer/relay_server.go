package transfer

import (
	"context"
	"errors"
)

// sendRelayed responds with a chunk of a download, as soon as that begins to arrive. It returns
// false if the relay does not have the chunk.
func (c *session) sendRelayed(ctx context.Context, q request) (sent bool, err error) {
	for {
		relayed, later, load := c.relay.find(q)
		switch {
		case relayed != nil:
			return true, c.sendGrowing(ctx, relayed)
		case later != nil:
			if err := c.awaitChange(ctx, later); err != nil {
				return false, err
			}
			continue
		case load == nil:
			return false, nil
		}
		var stored *chunk
		c.wait(func() { stored = load(ctx) })
		if stored == nil {
			return false, nil
		}
		err = writeChunk(c.out, stored.Checkpoint, stored.data, nil)
		putBuffer(stored.data)
		return true, err
	}
}

// sendGrowing sends a chunk as it arrives. If it proves wrong, the stream ends.
func (c *session) sendGrowing(ctx context.Context, chunk *relayedChunk) error {
	now, later := chunk.snapshot()
	if now.verified {
		return writeChunk(c.out, now.Checkpoint, now.data, nil)
	}
	writeHeader(c.out, statusArriving, now.Checkpoint)
	for sent := 0; !now.wrong; now, later = chunk.snapshot() {
		if len(now.data) > sent {
			if err := writePiece(c.out, now.data[sent:]); err != nil || now.verified {
				return err
			}
			sent = len(now.data)
		}
		if err := c.awaitChange(ctx, later); err != nil {
			return err
		}
	}
	// The client closes the stream. A reset from here could overtake the reason.
	return errors.Join(writeMissing(c.out, "its own source has failed"), c.out.Flush())
}

func (c *session) awaitChange(ctx context.Context, changed <-chan struct{}) error {
	if err := c.out.Flush(); err != nil {
		return err
	}
	c.wait(func() {
		select {
		case <-changed:
		case <-ctx.Done():
		}
	})
	return ctx.Err()
}
