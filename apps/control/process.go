package control

import "os"

// A ProcessID identifies a process on this host.
type ProcessID struct {
	PID int `json:"pid"`
	// Namespace is the PID namespace on Linux, and otherwise empty.
	Namespace string `json:"namespace,omitempty"`
}

// CurrentProcess returns the ID of the calling process.
func CurrentProcess() ProcessID {
	namespace, _ := os.Readlink("/proc/self/ns/pid") // empty after an error
	return ProcessID{PID: os.Getpid(), Namespace: namespace}
}

// Visible reports whether p.PID is known, and means the same process to the caller. That of a
// daemon in another container does not.
func (p ProcessID) Visible() bool { return p.PID != 0 && p.Namespace == CurrentProcess().Namespace }
