package memnet

import "sync"

// Faults decides which packets get through between hosts, which it identifies by index. It is safe
// for concurrent use.
type Faults struct {
	changed func() // called after each change, without the lock

	mu            sync.Mutex
	crashed       map[int]bool
	cut           map[[2]int]bool
	firewalls     map[int]map[int]bool // for each host behind a firewall, the hosts that it has sent to
	partitions    map[int]int          // by host; 0 is the main network
	lastPartition int
}

// Send reports whether a packet gets from one host to another now.
func (f *Faults) Send(from, to int) bool { return f.Leaves(from, to) && f.Arrives(from, to) }

// Leaves reports whether a packet leaves its sender. It opens the sender's firewall for replies.
func (f *Faults) Leaves(from, to int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if allowed := f.firewalls[from]; allowed != nil {
		allowed[to] = true
	}
	return !f.crashed[from]
}

// Arrives reports whether a packet that has left its sender reaches its receiver.
func (f *Faults) Arrives(from, to int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if allowed := f.firewalls[to]; allowed != nil && !allowed[from] {
		return false
	}
	return !f.crashed[to] && !f.cut[[2]int{from, to}] && f.partitions[from] == f.partitions[to]
}

// Crash drops all packets to and from host i, so its peers see no connection close. Whatever runs
// on the host continues until the test closes it.
func (f *Faults) Crash(i int) { f.change(func() { f.crashed[i] = true }) }

// Firewall puts host i behind a stateful firewall, which admits packets only from hosts to which
// host i has sent some.
func (f *Faults) Firewall(i int) { f.change(func() { f.firewalls[i] = map[int]bool{} }) }

// Cut drops all packets from one host to another, in this direction only.
func (f *Faults) Cut(from, to int) { f.change(func() { f.cut[[2]int{from, to}] = true }) }

// Heal undoes a Cut.
func (f *Faults) Heal(from, to int) { f.change(func() { delete(f.cut, [2]int{from, to}) }) }

// Partition moves the given hosts to a network of their own.
func (f *Faults) Partition(hosts ...int) {
	f.change(func() {
		f.lastPartition++
		for _, i := range hosts {
			f.partitions[i] = f.lastPartition
		}
	})
}

// JoinPartition moves host i to the partition of another host.
func (f *Faults) JoinPartition(i, other int) {
	f.change(func() { f.partitions[i] = f.partitions[other] })
}

// HealPartitions returns all hosts to the main network.
func (f *Faults) HealPartitions() { f.change(func() { clear(f.partitions) }) }

func (f *Faults) change(apply func()) {
	f.mu.Lock()
	apply()
	f.mu.Unlock()
	f.changed()
}
