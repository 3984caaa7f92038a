package watch

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/tapestry-dolr/tapestry/internal/base/job"
	"github.com/tapestry-dolr/tapestry/internal/core/node"
	"github.com/tapestry-dolr/tapestry/internal/overlay"
	"github.com/tapestry-dolr/tapestry/protocol/idspace"
	"github.com/tapestry-dolr/tapestry/protocol/wire"
	"github.com/tapestry-dolr/tapestry/publish/pointers"
)

const (
	// subscriptionTTL is how long a root keeps a subscription that is not renewed.
	subscriptionTTL = 2 * renewInterval
	// maxSubscriptions bounds the subscriptions at one root, and maxPerWatcher those of one account.
	maxSubscriptions = 32768
	maxPerWatcher    = 4 * MaxWatches
	// notifyInterval is the minimum time between two rounds of notifications.
	notifyInterval = 100 * time.Millisecond
	// rescanInterval is the minimum time between two checks of all subscriptions.
	rescanInterval = 500 * time.Millisecond
	// notifyTimeout bounds the delivery of a notification.
	notifyTimeout = 3 * time.Second
	// maxNotifying bounds the notifications in flight, and maxSenders those to one watcher.
	maxNotifying = 256
	maxSenders   = 16
	// inspectChunk is the number of subscriptions checked per call into the core.
	inspectChunk = 128
)

var (
	errNotRoot = errors.New("not a root of the object")
	errFull    = errors.New("too many subscriptions")
)

// A subscriber identifies a subscription to an object.
type subscriber struct {
	watcher idspace.ID
	token   uint64
	salt    uint8
}

type subscription struct {
	subscriber
	object pointers.Key

	// Service.mu guards the remaining fields.
	expires   time.Time
	digest    uint64 // as last reported to the watcher
	roots     uint64 // the result of digestOfRoots at the last check
	reported  bool   // digest is valid
	unsure    bool   // a renewal has reported another digest, so the watcher may have seen either
	notifying bool   // a notification is queued or in flight
	failed    bool   // the last notification was not answered, and is to be repeated
	outdated  bool   // there was another change while notifying
}

// An outbox holds the notifications for one watcher, so that a slow one delays only its own.
type outbox struct {
	queued  map[*subscription]notification
	senders int      // goroutines
	task    job.Task // in Service.sending
}

// handleSubscribe handles a message for SubscribeApp.
func (s *Service) handleSubscribe(_ context.Context, in overlay.Inbound) ([]byte, error) {
	r, err := decodeRequest(in.Payload)
	if err != nil {
		return nil, err
	}
	salt := slices.Index(s.node.SaltedKeys(r.object.GUID), in.Key)
	if salt < 0 {
		return nil, errNotRoot
	}
	// Subscribe first, so that no change falls between the digest and the subscription.
	sub, err := s.subscribe(subscriber{in.From, r.token, uint8(salt)}, r.object)
	if err != nil {
		return nil, err
	}
	var digest uint64
	err = errNotRoot
	s.node.P2P.Inspect(func(core node.View) {
		_, root := core.Answers(in.Key, 0)
		digest = digestOf(core, r.object)
		roots := s.digestOfRoots(core, r.object)
		s.mu.Lock()
		defer s.mu.Unlock()
		if root {
			sub.roots = cmp.Or(sub.roots, roots)
			s.recordReply(sub, digest)
			err = nil
		} else {
			s.unsubscribe(sub)
		}
	})
	return binary.BigEndian.AppendUint64(nil, digest), err
}

// recordReply records the digest in the reply to a subscription. A renewal must not replace the
// digest of a notification, which the watcher does not compare with. It requires s.mu.
func (s *Service) recordReply(sub *subscription, digest uint64) {
	if !sub.reported {
		sub.digest, sub.reported = digest, true
	} else if digest != sub.digest {
		sub.unsure = true
		s.dirty[sub.object.GUID] = struct{}{}
		s.changed.Notify()
	}
}

func (s *Service) keyOf(object pointers.Key, salt int) idspace.ID {
	return idspace.Hex.Salted(object.GUID, salt, s.node.Roots)
}

// digestOf summarizes the live servers of an object, and the versions of their node records.
func digestOf(core node.View, object pointers.Key) (digest uint64) {
	live, _, _ := core.Servers(object)
	for _, server := range live {
		b := binary.BigEndian.AppendUint64(slices.Clone(server.ID[:]), server.Record.GetGeneration())
		digest += xxhash.Sum64(binary.BigEndian.AppendUint64(b, server.Record.GetVersion()))
	}
	return digest
}

// digestOfRoots summarizes the neighbors that are closest to the keys of an object. If it changes,
// a root may have crashed or restarted, which a watcher that is not its neighbor cannot see.
func (s *Service) digestOfRoots(core node.View, object pointers.Key) (digest uint64) {
	tables := core.Tables()
	for _, key := range s.node.SaltedKeys(object.GUID) {
		hop := tables.Course(key)
		closest := hop.To
		if hop.Rule == wire.Rule_RULE_SLOT {
			for _, n := range tables.Map.Slot(hop.Level, hop.Digit) {
				if tables.Space.Closer(n.ID, closest, key) {
					closest = n.ID
				}
			}
		}
		_, record := s.node.P2P.PeerInfo(closest)
		digest += xxhash.Sum64(binary.BigEndian.AppendUint64(closest[:], record.GetGeneration()))
	}
	return digest
}

// handOverTimeout is how long a leaving root waits for its watchers, some of which may be dead.
const handOverTimeout = 500 * time.Millisecond

// HandOver drops all subscriptions, and tells their watchers to find the next root.
func (s *Service) HandOver(ctx context.Context) {
	s.mu.Lock()
	s.leaving = true
	for _, all := range s.subscriptions {
		for _, sub := range all {
			s.unsubscribe(sub)
			s.enqueue(sub, notification{token: sub.token, salt: sub.salt, moved: true})
		}
	}
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	s.sending.Wait(ctx)
}

// subscribe adds or renews a subscription.
func (s *Service) subscribe(by subscriber, object pointers.Key) (*subscription, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.leaving {
		return nil, errNotRoot
	}
	sub := s.subscriptions[object.GUID][by]
	if sub == nil {
		sub = &subscription{subscriber: by, object: object}
		if s.count >= maxSubscriptions || s.perWatcher[sub.account()] >= maxPerWatcher {
			return nil, errFull
		}
		if s.subscriptions[object.GUID] == nil {
			s.subscriptions[object.GUID] = map[subscriber]*subscription{}
		}
		s.subscriptions[object.GUID][by] = sub
		s.perWatcher[sub.account()]++
		s.count++
		s.changed.Notify() // Starts the expiry timer.
	}
	sub.expires = time.Now().Add(subscriptionTTL)
	return sub, nil
}

// unsubscribe requires s.mu.
func (s *Service) unsubscribe(sub *subscription) {
	all := s.subscriptions[sub.object.GUID]
	if all[sub.subscriber] != sub {
		return
	}
	delete(all, sub.subscriber)
	if box := s.outboxes[sub.watcher]; box != nil {
		delete(box.queued, sub)
	}
	if len(all) == 0 {
		delete(s.subscriptions, sub.object.GUID)
	}
	s.count--
	s.perWatcher[sub.account()]--
	if s.perWatcher[sub.account()] == 0 {
		delete(s.perWatcher, sub.account())
	}
}

// serveSubscriptions sends notifications until the service stops.
func (s *Service) serveSubscriptions() {
	var scanned time.Time
	var scanDue <-chan time.Time
	for {
		select {
		case <-s.changed:
		case <-scanDue:
		case <-s.group.Done():
			return
		}
		var due []*subscription
		due, scanDue = s.takeDue(&scanned)
		for chunk := range slices.Chunk(due, inspectChunk) {
			s.check(chunk)
		}
		if len(due) > 0 {
			job.Sleep(s.group.Context(), notifyInterval)
		}
	}
}

// takeDue returns the subscriptions to check now, and a timer for the next scan of all of them. A
// scan also drops those that have expired. scanned is the time of the previous scan.
func (s *Service) takeDue(scanned *time.Time) (due []*subscription, next <-chan time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	if now.Sub(*scanned) >= s.scanInterval() {
		*scanned, s.rescan = now, false
		for guid := range s.subscriptions {
			s.dirty[guid] = struct{}{}
		}
	}
	for guid := range s.dirty {
		for _, sub := range s.subscriptions[guid] {
			if now.After(sub.expires) {
				s.unsubscribe(sub)
			} else {
				due = append(due, sub)
			}
		}
	}
	clear(s.dirty)
	if s.count == 0 {
		return due, nil
	}
	return due, time.After(s.scanInterval() - now.Sub(*scanned))
}

func (s *Service) scanInterval() time.Duration {
	if s.rescan {
		return rescanInterval
	}
	return renewInterval
}

// check queues the notifications that the given subscriptions need.
func (s *Service) check(subs []*subscription) {
	digests := map[pointers.Key]uint64{}
	roots := map[pointers.Key]uint64{}
	s.node.P2P.Inspect(func(core node.View) {
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, sub := range subs {
			digest, ok := digests[sub.object]
			if !ok {
				digest = digestOf(core, sub.object)
				digests[sub.object] = digest
				roots[sub.object] = s.digestOfRoots(core, sub.object)
			}
			rootsChanged := roots[sub.object] != sub.roots
			_, root := core.Answers(s.keyOf(sub.object, int(sub.salt)), 0)
			switch {
			case s.leaving:
			case root && digest == sub.digest && !rootsChanged && !sub.unsure && (!sub.failed || sub.notifying):
			case sub.notifying:
				sub.outdated = true
			default:
				sub.digest, sub.reported, sub.unsure, sub.notifying = digest, true, false, true
				sub.roots = roots[sub.object]
				if !root {
					s.unsubscribe(sub)
				}
				s.enqueue(sub, notification{token: sub.token, salt: sub.salt, moved: !root, renewAll: rootsChanged || sub.failed})
			}
		}
	})
}

// enqueue adds a notification to its watcher's outbox. It requires s.mu.
func (s *Service) enqueue(sub *subscription, n notification) {
	box := s.outboxes[sub.watcher]
	if box == nil {
		box = &outbox{queued: map[*subscription]notification{}, task: s.sending.Begin()}
		s.outboxes[sub.watcher] = box
	}
	box.queued[sub] = n
	if box.senders < maxSenders && s.group.Go(func() { s.sendQueued(sub.watcher) }) {
		box.senders++
	}
}

// sendQueued sends notifications to a watcher until none is queued.
func (s *Service) sendQueued(watcher idspace.ID) {
	for sub, n := s.dequeue(watcher); sub != nil; sub, n = s.dequeue(watcher) {
		select {
		case s.slots <- struct{}{}:
			s.notify(sub, n)
			<-s.slots
		case <-s.group.Done():
			return
		}
	}
}

// dequeue removes any notification from an outbox. If it returns nil, the sender must end.
func (s *Service) dequeue(watcher idspace.ID) (*subscription, notification) {
	s.mu.Lock()
	defer s.mu.Unlock()
	box := s.outboxes[watcher]
	for sub, n := range box.queued {
		delete(box.queued, sub)
		return sub, n
	}
	box.senders--
	if box.senders == 0 {
		s.sending.End(box.task)
		delete(s.outboxes, watcher)
	}
	return nil, notification{}
}

// notify sends a notification, and drops the subscription if the watch has ended or the watcher
// fails to answer twice. A live watcher then learns of the change at its next renewal.
func (s *Service) notify(sub *subscription, n notification) {
	ctx, cancel := context.WithTimeout(s.group.Context(), notifyTimeout)
	defer cancel()
	d, err := s.send(ctx, sub.watcher, NotifyApp, n.encode())
	s.mu.Lock()
	defer s.mu.Unlock()
	watchEnded := err == nil && len(d.Reply) == 0
	failedTwice := err != nil && sub.failed
	if watchEnded || failedTwice {
		s.unsubscribe(sub)
	}
	sub.failed = err != nil
	if sub.outdated || sub.failed {
		s.dirty[sub.object.GUID] = struct{}{}
		s.changed.Notify()
	}
	sub.notifying, sub.outdated = false, false
}
