package pointers

import "github.com/tapestry-dolr/tapestry/protocol/idspace"

// Limits.Memory is enforced against an estimate, because Go cannot attribute memory to a data
// structure. These are heap sizes in bytes, beyond the records and lists that Limits.Bytes counts.
// TestMemoryEstimate compares the sums with the heap.
const (
	pointerOverhead = 14   // a pointer's slot in the hash table
	entryOverhead   = 30   // a sliceEntry, and its slot in a group
	placeOverhead   = 4    // a share of the groups that different placements cause
	sliceOverhead   = 560  // a BatchSlice with its header and first group
	serverOverhead  = 1500 // a Server with its decoded record and a few branches
	runOverhead     = 600  // a Run with a Slice
	sourceOverhead  = 1000 // a Source with its header, and the offers that result from it

	sliceObjectSize     = idspace.Size + 3 // an object of a Slice, with its share of the trie
	sliceObjectOverhead = 15               // its index entry, and its share of the cached hashes
	removedSize         = 8                // a removed object in an Offer
)

// resident converts heap to resident memory, assuming GOGC=50 like the daemon.
func resident(heap int) int { return heap * 3 / 2 }

// entryLoad returns what one more entry of a pointer in t costs.
func (t *BatchSlice) entryLoad() load {
	return load{bytes: t.bytesEach, memory: t.memoryEach}
}

// The costs of a pointer without its entries, and of an incoming placement.
var (
	pointerLoad = load{pointers: 1, memory: resident(pointerOverhead)}
	placeLoad   = load{places: 1, memory: resident(placeOverhead)}
)

// load returns what the pointer d costs if it is new.
func (d Deposit) load() load { return d.Slice.entryLoad().plus(pointerLoad, 1).plus(placeLoad, 1) }

// recordLoad returns what p costs, without its placements.
func (p *Pointer) recordLoad() load {
	used := pointerLoad
	for e := range p.entries() {
		used = used.plus(e.slice.entryLoad(), 1)
	}
	return used
}

// load returns what the server's node record costs.
func (sv *Server) load() load {
	if sv.chargedToOffers {
		return load{}
	}
	return serverLoad(sv.Record.Size())
}

func serverLoad(recordSize int) load {
	return load{bytes: recordSize, memory: resident(recordSize + serverOverhead)}
}

// sliceLoad returns what a Slice costs whose list has the given size in bytes.
func sliceLoad(objects, size int) load {
	return load{pointers: objects, places: objects, bytes: size + runOverhead, memory: resident(size + objects*sliceObjectOverhead + runOverhead)}
}

func loadOfSlices(all []Slice) (sum load) {
	for _, s := range all {
		sum = sum.plus(sliceLoad(s.List.NumObjects(), s.List.Len()*sliceObjectSize), 1)
	}
	return sum
}

// removalMemory returns what the removals from all runs cost.
func (t *RunTable) removalMemory() int {
	removed := 0
	for _, r := range t.all {
		for _, src := range r.Sources {
			removed += len(src.Removed)
			if src.Branch.Copy.OnPath() { // The forwarded offers have copies.
				removed += 2 * len(src.Removed)
			}
		}
	}
	return resident(removed * removedSize)
}
