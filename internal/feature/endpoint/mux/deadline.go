package mux

import (
	"cmp"
	"net"
	"time"
)

// SetDeadline implements net.Conn.
func (c *Conn) SetDeadline(t time.Time) error {
	return cmp.Or(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// SetReadDeadline implements net.Conn.
func (c *Conn) SetReadDeadline(t time.Time) error { return c.setDeadline(&c.readDeadline, t) }

// SetWriteDeadline implements net.Conn.
func (c *Conn) SetWriteDeadline(t time.Time) error { return c.setDeadline(&c.writeDeadline, t) }

func (c *Conn) setDeadline(d *deadline, t time.Time) error {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	if c.closed {
		return c.opError("set", net.ErrClosed)
	}
	d.stop()
	d.at = t
	switch {
	case d.passed():
		c.wake()
	case !t.IsZero():
		d.timer = time.AfterFunc(time.Until(t), func() { c.expire(d, t) })
	}
	return nil
}

// expire ends a deadline whose timer has fired, even if the wall clock has been set back since.
func (c *Conn) expire(d *deadline, t time.Time) {
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	if d.at.Equal(t) {
		d.at = time.Unix(1, 0)
		c.wake()
	}
}

type deadline struct {
	at    time.Time
	timer *time.Timer
}

func (d *deadline) passed() bool { return !d.at.IsZero() && !time.Now().Before(d.at) }

func (d *deadline) stop() {
	if d.timer != nil {
		d.timer.Stop()
	}
}
