package tapestry

import "github.com/tapestry-dolr/tapestry/internal/host/p2p"

// WithTamper makes a node malicious: t rewrites the messages that it sends and receives.
func WithTamper(t p2p.Tamper) Option {
	return func(s *settings) error {
		s.tamper = t
		return nil
	}
}
