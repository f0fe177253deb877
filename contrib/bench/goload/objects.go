// objects.go - valid Kubernetes objects of 0.5 to 10 KiB, as JSON.
//
// They share field names and have random ids, so they compress only in part.
// The content depends only on an object's number and version: every server gets the same data.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"
)

const namespaces = 50

type fields = map[string]any

type resource struct {
	name, kind, apiVersion string
	namespaced             bool
	content                func(o *object, fixed, changing *rand.Rand) fields

	live    []*object // only the dispatcher uses these two
	created int
}

type object struct {
	sync.Mutex      // held during a request, so that its outcome is known
	resource        *resource
	number, version int
	last            change
}

var (
	pods       = &resource{name: "pods", kind: "Pod", apiVersion: "v1", namespaced: true, content: pod}
	nodes      = &resource{name: "nodes", kind: "Node", apiVersion: "v1", content: node}
	events     = &resource{name: "events", kind: "Event", apiVersion: "v1", namespaced: true, content: event}
	configMaps = &resource{name: "configmaps", kind: "ConfigMap", apiVersion: "v1", namespaced: true,
		content: configMap}
	leases = &resource{name: "leases", kind: "Lease", apiVersion: "coordination.k8s.io/v1",
		namespaced: true, content: lease}
	busy = []*resource{pods, nodes, events, configMaps, leases}
)

func (r *resource) add() *object {
	o := &object{resource: r, number: r.created}
	r.created++
	r.live = append(r.live, o)
	return o
}

func namespace(number int) string {
	return fmt.Sprintf("team-%02d", number%namespaces)
}

func (o *object) namespace() string {
	if !o.resource.namespaced {
		return ""
	}
	return namespace(o.number)
}

// New names are scattered among the old ones, like generated names.
func (o *object) name() string {
	return fmt.Sprintf("%s-%08x", o.resource.name, uint32(o.number)*2654435761)
}

func (o *object) time(layout string) string {
	return time.Unix(int64(1_700_000_000+o.number+10*o.version), 0).UTC().Format(layout)
}

func (o *object) encode() []byte {
	fixed := rand.New(rand.NewPCG(uint64(o.number), 0))
	all := o.resource.content(o, fixed, rand.New(rand.NewPCG(uint64(o.number), uint64(o.version))))
	metadata := fields{"name": o.name(), "namespace": o.namespace(),
		"labels": fields{"app.kubernetes.io/name": "app-" + id(fixed, 2),
			"app.kubernetes.io/instance": id(fixed, 10), "topology.kubernetes.io/zone": "zone-" + id(fixed, 1)},
		"ownerReferences": []fields{{"apiVersion": "apps/v1", "kind": "ReplicaSet",
			"name": "owner-" + id(fixed, 10), "uid": id(fixed, 32)}}}
	if o.last.revision != 0 {
		metadata["resourceVersion"] = fmt.Sprint(o.last.revision)
	}
	all["kind"], all["apiVersion"], all["metadata"] = o.resource.kind, o.resource.apiVersion, metadata
	return must(json.Marshal(all))
}

func id(random *rand.Rand, digits int) string {
	text := make([]byte, digits)
	for i := range text {
		text[i] = "0123456789abcdef"[random.IntN(16)]
	}
	return string(text)
}

func image(random *rand.Rand) string {
	return "registry.example/app-" + id(random, 2) + "@sha256:" + id(random, 64)
}

func conditions(o *object, types ...string) (all []fields) {
	for _, name := range types {
		all = append(all, fields{"type": name, "status": "True", "lastTransitionTime": o.time(time.RFC3339)})
	}
	return all
}

// 2 to 6 KiB.
func pod(o *object, fixed, changing *rand.Rand) fields {
	var containers, statuses []fields
	for i := range 1 + fixed.IntN(4) {
		var env []fields
		for n := range 14 {
			env = append(env, fields{"name": fmt.Sprint("SETTING_", n), "value": id(fixed, 12)})
		}
		name, source := fmt.Sprint("container-", i), image(fixed)
		containers = append(containers, fields{"name": name, "image": source, "env": env,
			"resources":       fields{"limits": fields{"cpu": "500m", "memory": "512Mi"}},
			"imagePullPolicy": "IfNotPresent", "terminationMessagePath": "/dev/termination-log"})
		statuses = append(statuses, fields{"name": name, "image": source, "imageID": source, "ready": true,
			"containerID": "containerd://" + id(changing, 64), "restartCount": o.version,
			"state": fields{"running": fields{"startedAt": o.time(time.RFC3339)}}})
	}
	return fields{"spec": fields{"containers": containers},
		"status": fields{"phase": "Running", "qosClass": "Guaranteed", "containerStatuses": statuses,
			"conditions": conditions(o, "Initialized", "Ready", "ContainersReady", "PodScheduled")}}
}

// 10 KiB.
func node(o *object, fixed, _ *rand.Rand) fields {
	var images []fields
	for range 50 {
		images = append(images, fields{"sizeBytes": fixed.Int32(),
			"names": []string{image(fixed), "registry.example/app:" + id(fixed, 40)}})
	}
	return fields{"status": fields{"images": images, "conditions": conditions(o, "Ready"),
		"capacity": fields{"cpu": "16", "memory": "64Gi", "pods": "110"}}}
}

// 0.5 KiB.
func lease(o *object, _, _ *rand.Rand) fields {
	return fields{"spec": fields{"holderIdentity": o.name(), "leaseDurationSeconds": 40,
		"renewTime": o.time("2006-01-02T15:04:05.000000Z")}}
}

// 0.7 KiB.
func event(o *object, fixed, _ *rand.Rand) fields {
	return fields{"type": "Normal", "reason": "Pulled", "message": "Pulled the image " + image(fixed),
		"firstTimestamp": o.time(time.RFC3339), "count": 1, "source": fields{"component": "kubelet"},
		"involvedObject": fields{"kind": "Pod", "namespace": o.namespace(), "name": "pods-" + id(fixed, 8),
			"uid": id(fixed, 32)}}
}

// 0.5 to 10 KiB.
func configMap(_ *object, fixed, changing *rand.Rand) fields {
	data := fields{"checksum": id(changing, 64)}
	for n := range 1 + fixed.IntN(160) {
		data[fmt.Sprint("service-", n)] = "https://" + id(fixed, 16) + ".svc.cluster.local"
	}
	return fields{"data": data}
}
