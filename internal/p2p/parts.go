package p2p

import (
	"time"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/base/lru"
	"github.com/tapestry-dolr/tapestry/internal/p2p/mailbox"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nat"
	"github.com/tapestry-dolr/tapestry/internal/p2p/nodehost"
	"github.com/tapestry-dolr/tapestry/internal/p2p/records"
	"github.com/tapestry-dolr/tapestry/internal/p2p/rejoin"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
)

// parts holds the parts of a Node that its adapters for other packages, and the readers and writers
// of its links, work with. It leads to the loop only through the mailbox.
type parts struct {
	Credentials *Credentials
	Recovery    *rejoin.Driver

	cfg     Config
	host    nodehost.Host
	jobs    *job.Group
	mailbox *mailbox.Mailbox[task]
	calls   *calls

	// Records and admission.
	book       *records.Book
	verifier   *records.Verifier
	selfRecord *records.Self
	record     *ownRecord
	gate       *admissionControl

	// Connections.
	conns       *connector
	senders     *senders
	traversal   *nat.Traversal
	closedPeers lru.Cache[idspace.ID, time.Time] // see HasClosed

	// Diagnostics.
	counts    *counts
	faults    *faultReporter
	conflicts *conflicts
	warnings  warnings
}

// linkStreams starts the readers and writers of a node's links.
type linkStreams struct{ *parts }
