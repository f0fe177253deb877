// direct.go - stands in for three API servers.
//
// Each has one connection and one watch per resource type.  Requests go through the package that
// etcd provides for Kubernetes, so every write is a compare-and-set.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"flag"
	"fmt"
	"hash/crc32"
	"log"
	"path"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/kubernetes"
)

const (
	apiServers = 3
	eventTTL   = 3660
)

var (
	rootTokenFile = flag.String("root-token-file", "", "plane: file with root's token, for compactions")
	resourceCount = flag.Int("resources", 100, "plane: resource types, of which five change")
)

type direct struct {
	clients map[*resource][]*kubernetes.Client
	turn    atomic.Int64

	leaseLock sync.RWMutex // read-locked while an event is written
	lease     clientv3.LeaseID
	leased    *sync.Map // the changes that the lease's end will cause
}

func newDirect() *direct {
	d := &direct{clients: map[*resource][]*kubernetes.Client{}}
	for i := range max(*resourceCount, len(busy)) {
		for server := range apiServers {
			client := connect(endpoints[server%len(endpoints)], *tokenFile)
			if i < len(busy) {
				d.clients[busy[i]] = append(d.clients[busy[i]], client)
				continue
			}
			responses := startWatch(client.Client, fmt.Sprintf("/registry/kind-%d/", i))
			go follow(responses, func(_ int64, c change) { log.Fatalf("an idle watcher received %+v", c) })
		}
	}
	d.replaceLease()
	return d
}

func (d *direct) client(r *resource) *kubernetes.Client {
	return d.clients[r][d.turn.Add(1)%apiServers]
}

func prefix(r *resource, namespace string) string {
	return path.Join("/registry", r.name, namespace) + "/"
}

func (d *direct) write(o *object, value []byte) change {
	key := prefix(o.resource, o.namespace()) + o.name()
	options := kubernetes.PutOptions{GetOnFailure: o.last.revision != 0}
	if o.resource == events {
		d.leaseLock.RLock()
		defer d.leaseLock.RUnlock()
		options.LeaseID = d.lease
	}
	response := must(d.client(o.resource).OptimisticPut(ctx, key, value, o.last.revision, options))
	if !response.Succeeded {
		log.Fatalf("the compare-and-set of %s failed; was the database empty?", key)
	}
	if o.resource == events {
		d.leased.Store(change{key: key, previous: response.Revision}, nil)
	}
	return change{key, response.Revision, o.last.revision, crc32.ChecksumIEEE(value)}
}

func (d *direct) remove(o *object) change {
	if !must(d.client(o.resource).OptimisticDelete(ctx, o.last.key, o.last.revision,
		kubernetes.DeleteOptions{GetOnFailure: true})).Succeeded {
		log.Fatalf("the conditional delete of %s failed", o.last.key)
	}
	return change{key: o.last.key, previous: o.last.revision}
}

func (d *direct) get(o *object) {
	kv := must(d.client(o.resource).Get(ctx, o.last.key, kubernetes.GetOptions{})).KV
	if kv == nil || kv.ModRevision != o.last.revision || crc32.ChecksumIEEE(kv.Value) != o.last.checksum {
		log.Fatalf("a get of %s did not return the last write", o.last.key)
	}
}

func (d *direct) list(r *resource, namespace string) {
	client, options := d.client(r), kubernetes.ListOptions{Limit: pageSize}
	for left := int64(-1); left != 0; {
		page := must(client.List(ctx, prefix(r, namespace), options))
		if left < 0 {
			left, options.Revision = page.Count, page.Revision
		}
		if page.Count != left || int64(len(page.Kvs)) != min(left, pageSize) {
			log.Fatalf("a page has %d of %d %s, but %d remain", len(page.Kvs), page.Count, r.name, left)
		}
		for _, kv := range page.Kvs {
			if string(kv.Key) < options.Continue || kv.ModRevision > options.Revision {
				log.Fatalf("%s is out of order in a list, or newer than the list", kv.Key)
			}
			options.Continue = string(kv.Key) + "\x00"
			left--
		}
	}
}

func (d *direct) count(r *resource) {
	n := must(d.client(r).Count(ctx, prefix(r, ""), kubernetes.CountOptions{}))
	if r != pods && r != events && n != int64(*nodeCount) { // the other two come and go
		log.Fatalf("the server counts %d %s, expected %d", n, r.name, *nodeCount)
	}
}

func (d *direct) replaceLease() (clientv3.LeaseID, *sync.Map) {
	next := must(d.client(events).Grant(ctx, eventTTL)).ID
	d.leaseLock.Lock()
	defer d.leaseLock.Unlock()
	lease, leased := d.lease, d.leased
	d.lease, d.leased = next, &sync.Map{}
	return lease, leased
}

// Events share a lease of an hour.  Revoking it deletes them as its expiry would.
func (d *direct) expire() (changes []change) {
	lease, leased := d.replaceLease()
	must(d.client(events).Revoke(ctx, lease))
	for c := range leased.Range {
		changes = append(changes, c.(change))
	}
	return changes
}

func (d *direct) watch(r *resource) (watchers []*watcher) {
	for _, client := range d.clients[r] {
		w := &watcher{exclusive: true, received: map[change]time.Time{}}
		next := must(client.KV.Get(ctx, "/")).Header.Revision + 1
		go follow(startWatch(client.Client, prefix(r, ""), clientv3.WithRev(next)), w.receive)
		watchers = append(watchers, w)
	}
	return watchers
}

func startWatch(client *clientv3.Client, prefix string, options ...clientv3.OpOption) clientv3.WatchChan {
	responses := client.Watch(clientv3.WithRequireLeader(ctx), prefix, append(options, clientv3.WithPrefix(),
		clientv3.WithPrevKV(), clientv3.WithProgressNotify(), clientv3.WithCreatedNotify())...)
	if first := <-responses; !first.Created || first.Err() != nil {
		log.Fatalf("cannot watch %s: %v", prefix, first.Err())
	}
	return responses
}

func follow(responses clientv3.WatchChan, receive func(int64, change)) {
	for response := range responses {
		for _, e := range must(response.Events, response.Err()) {
			c := change{key: string(e.Kv.Key), previous: e.PrevKv.GetModRevision()}
			if e.Type == mvccpb.PUT {
				c.revision, c.checksum = e.Kv.ModRevision, crc32.ChecksumIEEE(e.Kv.Value)
			}
			receive(e.Kv.ModRevision, c)
		}
	}
	log.Fatal("a watch has ended")
}

// Like the API server's compactor, each call compacts up to the revision of the call before.
func newCompactor() func() {
	client := connect(endpoints[0], *rootTokenFile)
	mark := func() int64 { return must(client.Put(ctx, "/compaction", "")).Header.Revision }
	revision := mark()
	return func() {
		must(client.Compact(ctx, revision))
		revision = mark()
	}
}
