package recovery

// A Founding policy says when a node that no contact takes founds an overlay. If both the Config
// and the Request have one, the later in this list applies.
type Founding uint8

const (
	// IfFirst founds one if the seeds show that none exists, or if no seeds are configured.
	IfFirst Founding = iota
	// IfAsked is like IfFirst, but a node without seeds waits until another asks to join it.
	IfAsked
	// IfUnreached is for a former member, which continues alone if no seed responds.
	IfUnreached
	// IfAlone makes the node standalone: an overlay of one for as long as no contact takes it. Unlike
	// the rest of a request, this policy lasts after the node has joined.
	IfAlone
)

// A Failure policy says what becomes of a request whose attempt has failed.
type Failure uint8

const (
	// GiveUp ends the request, which must have a deadline.
	GiveUp Failure = iota
	// KeepTrying only reports the trouble.
	KeepTrying
)

func (s *state) isStandalone() bool { return s.founding == IfAlone }
