package main

import (
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/ipfs/go-datastore"
	"github.com/ipfs/go-datastore/query"
)

// A recordStore is the cheapest datastore that can serve kad-dht's provider records, whose keys are
// /providers/KEY/PEER. The default one scans all records for each lookup, and LevelDB would charge
// kad-dht for an ordered index. A recordStore supports only what a short run needs: Put, and Query
// for one KEY.
type recordStore struct {
	datastore.NullDatastore

	mu       sync.Mutex
	byParent map[string][]query.Entry
}

func newRecordStore() *recordStore { return &recordStore{byParent: make(map[string][]query.Entry)} }

func (s *recordStore) Put(_ context.Context, key datastore.Key, value []byte) error {
	name := key.String()
	parent := name[:strings.LastIndexByte(name, '/')]
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byParent[parent] = append(s.byParent[parent], query.Entry{Key: name, Value: value})
	return nil
}

func (s *recordStore) Query(_ context.Context, q query.Query) (query.Results, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return query.ResultsWithEntries(q, slices.Clone(s.byParent[strings.TrimSuffix(q.Prefix, "/")])), nil
}

func (s *recordStore) Batch(context.Context) (datastore.Batch, error) {
	return datastore.NewBasicBatch(s), nil
}
