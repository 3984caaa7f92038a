package tapestry

import "github.com/tapestry-dolr/tapestry/internal/host/p2p"

// WithTamper makes a node lie.
func WithTamper(t p2p.Tamper) Option {
	return func(s *settings) error {
		s.tamper = t
		return nil
	}
}
