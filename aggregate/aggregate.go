// Package aggregate provides mergeable result types for tapestry's Gather, which sends a query to
// all nodes and merges their responses into one. This example computes the mean load of all nodes:
//
//	node.HandleMerge("load", aggregate.Merger[aggregate.Numbers]{})
//	node.Handle("load", tapestry.HandlerFunc(func(context.Context, tapestry.Message) ([]byte, error) {
//		return aggregate.Answer(aggregate.Number(load()))
//	}))
//
//	all, err := node.Gather(ctx, tapestry.Everybody, "load", nil)
//	numbers, err := aggregate.Read[aggregate.Numbers](all.Answer)
//	fmt.Println(numbers.Mean(), numbers.Count)
//
// Numbers, Histogram, Top, Distinct, Sample and Groups cover common queries. Tally and Entries are
// CRDTs for tapestry's MergeValue, with which many nodes update one value. A custom type only needs
// to implement Mergeable. Values are encoded as JSON.
package aggregate

import (
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
)

// Mergeable is implemented by results that can be combined across nodes. Merge must be commutative
// and associative, because responses are merged in arbitrary order.
type Mergeable[T any] interface {
	Merge(T) (T, error)
}

// Merger implements tapestry.Merger for responses of type T.
type Merger[T Mergeable[T]] struct{}

// Merge decodes two responses, merges them and encodes the result.
func (Merger[T]) Merge(a, b []byte) ([]byte, error) {
	left, err := Read[T](a)
	if err != nil {
		return nil, err
	}
	right, err := Read[T](b)
	if err != nil {
		return nil, err
	}
	both, err := left.Merge(right)
	if err != nil {
		return nil, err
	}
	return Answer(both)
}

// Weight returns how many bytes of a value count against the size limit of tapestry's MergeValue.
// That is all of them, except for the tombstones of Entries.
func (Merger[T]) Weight(value []byte) int {
	var zero T
	if _, ok := any(zero).(Entries); !ok {
		return len(value)
	}
	entries, err := Read[Entries](value)
	if err != nil {
		return len(value)
	}
	return entries.weight()
}

// Answer encodes a value as a Handler's response. It returns an error if JSON cannot represent the
// value, for example an infinite number or a string with invalid UTF-8, which needs base64.
func Answer[T Mergeable[T]](value T) ([]byte, error) {
	b, err := jsonv2.Marshal(value, json.DefaultOptionsV1(), jsontext.AllowInvalidUTF8(false))
	if err != nil {
		return nil, fmt.Errorf("aggregate: %w", err)
	}
	return b, nil
}

// Read decodes a single or merged response. An empty response, which results if no node responded,
// decodes to the zero T.
func Read[T Mergeable[T]](answer []byte) (value T, err error) {
	if len(answer) == 0 {
		return value, nil
	}
	if err = json.Unmarshal(answer, &value); err != nil {
		err = fmt.Errorf("aggregate: cannot decode response as %T: %w", value, err)
	}
	return value, err
}
