package wire

import "fmt"

// The weight of a node is its share of the calls, relative to equally near servers.
const (
	DefaultWeight = 100
	MaxWeight     = 10_000
)

// Weight returns the node's weight. r may be nil. A value out of range counts as the nearest valid
// one, because nodes of release 0.11.0 accept such a record too.
func (r *NodeRecord) Weight() int {
	return DefaultWeight + int(min(max(r.GetWeightOffset(), -DefaultWeight), MaxWeight-DefaultWeight))
}

// WeightOffset returns the value of NodeRecord.weight_offset for a weight.
func WeightOffset(weight int) (int32, error) {
	if weight < 0 || weight > MaxWeight {
		return 0, fmt.Errorf("weight %d is out of range: use 0 to %d, where %d is the default", weight, MaxWeight, DefaultWeight)
	}
	return int32(weight - DefaultWeight), nil
}
