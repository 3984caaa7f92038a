package tapestry

import (
	"fmt"

	"github.com/tapestry-dolr/tapestry/protocol/wire"
)

// WithWeight sets the node's share of the calls for all its objects and services, from 0 to 10,000.
// The default is 100. Servers that are about equally near and healthy share the calls in proportion
// to their weights, so a canary with weight 10 beside two with the default gets one call in 21.
// A server with weight 0 gets calls only if no other works, however far that is.
//
// Weights apply to [Node.RouteToObject], [Node.OpenStream], package service and the redirects to
// stores. Lookups report them in [Replica], and still sort by distance.
func WithWeight(weight int) Option {
	return func(s *settings) error {
		offset, err := wire.WeightOffset(weight)
		if err != nil {
			return fmt.Errorf("WithWeight: %w", err)
		}
		s.weightOffset = offset
		return nil
	}
}

// SetWeight changes the weight that [WithWeight] has set, until the node stops. Callers follow
// within 30 s. Streams and connections that are open stay where they are.
func (n *Node) SetWeight(weight int) error {
	offset, err := wire.WeightOffset(weight)
	if err != nil {
		return &OpError{Op: "set weight", Err: fmt.Errorf("%w: %w", ErrOption, err)}
	}
	overlayOf(n).P2P.SetWeightOffset(offset)
	return nil
}
