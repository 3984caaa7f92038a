package sim

const (
	// nodeHeap is the approximate heap size of one node, in bytes.
	nodeHeap = 120 << 10
	// garbageBudget is the approximate amount of garbage, in bytes, allowed between collections.
	garbageBudget = 1 << 30
)

// GCPercent returns a suitable GOGC value for this scenario. Each collection scans all nodes and
// frees little, so collections should be rare if memory allows. With very many nodes, however, the
// heap cannot be allowed to double.
func (c Config) GCPercent() int {
	return min(max(100*garbageBudget/nodeHeap/max(c.Nodes, 1), 20), 200)
}
