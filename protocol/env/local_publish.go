package env

import (
	"github.com/tapestry-dolr/tapestry/protocol/batch"
	"github.com/tapestry-dolr/tapestry/protocol/catalog"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/mono"
)

// The local messages that only package publish receives.

// PublishRequest publishes this node as a server of object GUID in application App.
type PublishRequest struct {
	Call     Call
	GUID     idspace.ID
	App      string
	Deadline mono.Time
	Explain  bool // wait for all roots, and return the route trace of each request
	Traced   bool // return the route traces of the requests that got a response
	IfServed bool // do nothing unless this node serves the object already
}

// PublishBatchRequest publishes all objects of Part in application App. Part must be a complete
// batch.
type PublishBatchRequest struct {
	Call     Call
	App      string
	Part     *batch.Part
	Deadline mono.Time
	// Existing makes the request fail as Busy unless all objects are still served. It is set when
	// objects are only regrouped, which must not undo a concurrent withdrawal.
	Existing bool
}

// PublishRunRequest publishes the objects of a whole list as a run. List.Roots must be set.
type PublishRunRequest struct {
	Call     Call
	List     catalog.List
	Deadline mono.Time
	// Existing omits the objects that are no longer served. It is set when objects are only regrouped.
	Existing bool
}

// WithdrawRunsRequest withdraws all runs, except those of the applications that Keep selects.
type WithdrawRunsRequest struct {
	Call     Call
	Keep     func(app string) bool
	Deadline mono.Time
}

// UnpublishBatchRequest withdraws all objects of Part in application App. Part must be a complete
// batch.
type UnpublishBatchRequest struct {
	Call     Call
	App      string
	Part     *batch.Part
	Deadline mono.Time
}

// UnpublishRequest withdraws object GUID in application App.
type UnpublishRequest struct {
	Call     Call
	GUID     idspace.ID
	App      string
	Deadline mono.Time
}

// Settled is sent by placement to publish once the extra copies of a pointer (those not on the path
// to the root) have been updated to the server's newest record. It is also sent if the wait for
// those updates times out.
type Settled struct {
	GUID   idspace.ID
	App    string
	Server idspace.ID
}

// Withdraw is sent by membership when this node is leaving. It asks publish to withdraw all of the
// node's objects. Publish responds with Withdrawn.
type Withdraw struct{}

func (*PublishRequest) local()        {}
func (*PublishBatchRequest) local()   {}
func (*PublishRunRequest) local()     {}
func (*WithdrawRunsRequest) local()   {}
func (*UnpublishBatchRequest) local() {}
func (*UnpublishRequest) local()      {}
func (*Settled) local()               {}
func (*Withdraw) local()              {}
