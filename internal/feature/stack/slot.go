package stack

// A Slot holds the Stack of a tapestry.Node. The node embeds it under an unexported name, so the
// module's packages reach the Stack without an exported method.
//
// The Slot hides the Stack's type. Otherwise every package that names a node would compile all
// generic types of the features and the core again (CONTRIBUTING.md#build-time). For the same
// reason, no method of a Slot or of a tapestry.Node may have a Stack in its signature.
type Slot struct {
	stack       any // a *Stack
	publicError func(error) error
}

// NewSlot returns a Slot for s. publicError converts the errors of s to the root package's types.
func NewSlot(s *Stack, publicError func(error) error) Slot { return Slot{s, publicError} }

func (s *Slot) slot() *Slot { return s }

// An Owner is a *tapestry.Node.
type Owner interface{ slot() *Slot }

// Of returns the Stack of a node.
func Of(node Owner) *Stack { return node.slot().stack.(*Stack) }

// PublicError converts an error of a node's Stack for the application.
func PublicError(node Owner, err error) error { return node.slot().publicError(err) }
