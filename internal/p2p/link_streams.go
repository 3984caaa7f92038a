package p2p

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/p2p/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rejoin"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// linkStreams holds what the readers and writers of a node's links share. They reach the loop only
// through its mailbox.
type linkStreams struct {
	cfg     *Config
	jobs    *job.Group
	mailbox *mailbox.Mailbox[task]

	// What a hello is made of, and checked against.
	selfRecord *records.Self
	book       *records.Book
	verifier   *records.Verifier
	gate       *admissionControl

	conns   *connector
	senders *senders

	// The parts that learn of hellos and of failures.
	recovery    *rejoin.Driver
	traversal   *nat.Traversal
	counts      *counts
	faults      *faultReporter
	conflicts   *conflicts
	warnings    *warnings
	closedPeers lru.Cache[idspace.ID, time.Time]
}
