package p2p

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/libp2p/go-libp2p/core/network"
	"github.com/libp2p/go-libp2p/core/peer"
	"github.com/libp2p/go-libp2p/core/protocol"
	"github.com/libp2p/go-libp2p/p2p/net/swarm"
	"github.com/multiformats/go-multistream"

	"github.com/tapestry-dolr/tapestry/internal/idspace"
)

// maxSeedErrors is how many seeds the error of a failed join names.
const maxSeedErrors = 3

// watch has errors noted for these seeds from now on. Errors that are known already stay: the
// last attempt before a deadline may be too short to show the cause.
func (s *seeds) watch(ids []idspace.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	missed := map[idspace.ID]string{}
	for _, id := range ids {
		missed[id] = s.problems[id]
	}
	s.problems = missed
}

// noteError notes why the stream to a seed did not open or broke, if that says more than what is
// known.
func (s *seeds) noteError(k *link, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, seed := s.problems[k.id]
	s.reached = s.reached || seed && wasReached(err)
	if seed && (old == "" || !errors.Is(err, swarm.ErrDialBackoff)) && !refusedSince(old, err) {
		s.problems[k.id] = fmt.Sprintf("seed %s: %s", k.peer, seedErrorText(err))
	}
}

// noteConflict notes that a seed speaks another version, and which side to update.
func (s *seeds) noteConflict(p peer.ID, words string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, seed := s.problems[idOf(p)]; seed {
		s.problems[idOf(p)] = fmt.Sprintf("seed %s: %s", p, words)
	}
}

// seedCannotRead is the reason why a seed has cut this node off. The seed refuses this node for
// a while after that.
const seedCannotRead = "it cannot read what this node says: compare tapestry version on both hosts, and update the older one"

// refusedSince reports whether err only comes from that refusal. Then the former reason says
// more.
func refusedSince(old string, err error) bool {
	var reset *network.StreamError
	return strings.HasSuffix(old, seedCannotRead) && errors.As(err, &reset) && reset.Remote && reset.ErrorCode == network.StreamGated
}

// seedNoNode is the text for two different errors; which of them comes depends on timing.
const seedNoNode = "it is no node of this network: compare the networks' names"

// seedIsFull is why a seed closes the connection at once.
const seedIsFull = "its host accepts no more connections: try again in a minute, name more seeds, or open its host with tapestry.HostOptions"

// wasReached reports whether an error comes from the host at the other end.
func wasReached(err error) bool {
	var conn *network.ConnError
	var stream *network.StreamError
	return errors.As(err, &conn) && conn.Remote || errors.As(err, &stream) && stream.Remote
}

// seedErrorText explains an error in one line, for the user who has named the seed.
func seedErrorText(err error) string {
	var dial *swarm.DialError
	var reset *network.StreamError
	var closed *network.ConnError
	switch {
	case errors.As(err, &closed) && closed.Remote && closed.ErrorCode == network.ConnResourceLimitExceeded:
		return seedIsFull
	case errors.As(err, &dial) && len(dial.DialErrors) > 0:
		var all []string
		for _, e := range dial.DialErrors {
			all = append(all, fmt.Sprintf("%s: %v", e.Address, e.Cause))
		}
		return strings.Join(all, ", ")
	case errors.As(err, new(multistream.ErrNotSupported[protocol.ID])):
		return seedNoNode
	case !errors.As(err, &reset) || !reset.Remote:
	case reset.ErrorCode == network.StreamProtocolNegotiationFailed:
		return seedNoNode
	case reset.ErrorCode == network.StreamProtocolViolation:
		return seedCannotRead
	case reset.ErrorCode == network.StreamGated:
		return "it refuses to speak with this node: it may have a list of those that it allows, or want a certificate of an operator"
	case certificateRefused(err) != "":
		return "it refuses this node's certificate, " + certificateRefused(err)
	}
	return err.Error()
}

// wereReached reports whether the host of a seed has refused this node.
func (s *seeds) wereReached() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.reached
}

// areSilent reports whether no seed has answered, and no dial has failed yet.
func (s *seeds) areSilent() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, why := range s.problems {
		if why != "" {
			return false
		}
	}
	return true
}

// addProblems adds to the error of a join that ran out of time why seeds could not be reached.
func (s *seeds) addProblems(err error) error {
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []string
	for _, why := range s.problems {
		if why != "" {
			all = append(all, why)
		}
	}
	if len(all) == 0 {
		return err
	}
	slices.Sort(all)
	return fmt.Errorf("%w: %s", err, strings.Join(all[:min(len(all), maxSeedErrors)], "; "))
}
