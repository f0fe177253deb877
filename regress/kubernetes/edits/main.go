// Command edits makes random edits of a Deployment, and says what Kubernetes' own libraries expect of an undo.
//
//	edits SEED COUNT
//
// It prints one Case per line. undo.t builds it with the operator's modules.
//
// SPDX-License-Identifier: Apache-2.0
package main

import (
	"encoding/json"
	"fmt"
	"math/rand"
	"os"
	"slices"
	"strconv"

	apps "k8s.io/api/apps/v1"
	core "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
	"k8s.io/client-go/applyconfigurations"
	"k8s.io/client-go/kubernetes/scheme"
	"sigs.k8s.io/structured-merge-diff/v6/fieldpath"
)

// Case has an object before a bad change, after it, and after a later change.
type Case struct {
	Versions []*apps.Deployment
	Stored   [][]byte
	Overlaps bool             // both changes wrote the same field
	Expected *apps.Deployment // nil after a conflict
}

// No edit removes "fixed". A patch deletes a map that becomes empty as a whole, with others' later entries.
const start = `{"apiVersion": "apps/v1", "kind": "Deployment",
 "metadata": {"name": "web", "uid": "1", "labels": {"fixed": ""}, "finalizers": ["fixed"]},
 "spec": {"template": {"spec": {"volumes": [{"name": "fixed"}]}}}}`

var (
	random *rand.Rand
	kind   = apps.SchemeGroupVersion.WithKind("Deployment")
	types  = applyconfigurations.NewTypeConverter(scheme.Scheme)
	owners = must(managedfields.NewDefaultFieldManager(types, scheme.Scheme, scheme.Scheme, scheme.Scheme,
		kind, kind.GroupVersion(), "", nil))
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func oneOf[T any](values ...T) T { return values[random.Intn(len(values))] }

func word() string { return oneOf("a", "b", "c", "<é>") }

// toggle inserts the item anywhere. If one with its key exists, it replaces or removes that.
func toggle[T any](list *[]T, item T, key func(T) any) {
	switch i := slices.IndexFunc(*list, func(each T) bool { return key(each) == key(item) }); {
	case i < 0:
		*list = slices.Insert(*list, random.Intn(len(*list)+1), item)
	case random.Intn(2) == 0:
		(*list)[i] = item
	default:
		*list = slices.Delete(*list, i, i+1)
	}
}

func container(name string) core.Container {
	return core.Container{Name: name, Image: word(), Env: []core.EnvVar{{Name: "fixed"}},
		Ports:     []core.ContainerPort{{ContainerPort: 1, Protocol: "TCP"}},
		Resources: core.ResourceRequirements{Limits: core.ResourceList{"fixed": resource.MustParse("1")}}}
}

func edit(d *apps.Deployment) {
	pod := &d.Spec.Template.Spec
	c := &pod.Containers[random.Intn(len(pod.Containers))]
	n := random.Int31n(4)
	port := core.ContainerPort{ContainerPort: 80 + n, Protocol: "TCP", Name: word()}
	probe := &core.Probe{PeriodSeconds: n, ProbeHandler: core.ProbeHandler{
		HTTPGet: &core.HTTPGetAction{Port: oneOf(intstr.FromInt32(80), intstr.FromString("http"))}}}
	volume := core.Volume{Name: word(), VolumeSource: core.VolumeSource{HostPath: &core.HostPathVolumeSource{Path: word()}}}
	oneOf(
		func() { d.Labels[word()] = word() },
		func() { delete(d.Labels, word()) },
		func() { toggle(&d.Finalizers, word(), func(s string) any { return s }) },
		func() { d.Spec.Replicas = &n },
		func() { d.Spec.Paused = !d.Spec.Paused },
		func() { d.Spec.MinReadySeconds = n - 1 },
		func() { pod.NodeSelector = map[string]string{word(): word(), word(): word()} },
		func() { pod.Tolerations = append(pod.Tolerations, core.Toleration{Key: word()}) },
		func() { toggle(&pod.Volumes, volume, func(v core.Volume) any { return v.Name }) },
		func() { toggle(&pod.Containers, container(word()), func(c core.Container) any { return c.Name }) },
		func() { c.Image = word() },
		func() { c.Args = oneOf(nil, append(c.Args, word())) },
		func() { c.LivenessProbe = oneOf(nil, probe, probe) },
		func() { c.Resources.Limits[core.ResourceName(word())] = resource.MustParse(fmt.Sprint(n, "Gi")) },
		func() {
			toggle(&c.Env, core.EnvVar{Name: word(), Value: word()}, func(e core.EnvVar) any { return e.Name })
		},
		func() { toggle(&c.Ports, port, func(p core.ContainerPort) any { return p.ContainerPort }) },
	)()
}

// update records the manager's fields, as an API server does.
func update(old, next *apps.Deployment, manager string) *apps.Deployment {
	next.ManagedFields = nil
	return must(owners.Update(old.DeepCopy(), next, manager)).(*apps.Deployment)
}

func edited(old *apps.Deployment, edits int, manager string) *apps.Deployment {
	next := old.DeepCopy()
	for range edits {
		edit(next)
	}
	return update(old, next, manager)
}

func bare(d *apps.Deployment) *apps.Deployment {
	d = d.DeepCopy()
	d.ManagedFields = nil
	return d
}

func changed(a, b *apps.Deployment) *fieldpath.Set {
	c := must(must(types.ObjectToTyped(bare(a))).Compare(must(types.ObjectToTyped(bare(b)))))
	return c.Added.Union(c.Modified).Union(c.Removed)
}

// touches reports whether the set has the path, or something below it.
func touches(set *fieldpath.Set, path fieldpath.Path) bool {
	below := set
	for _, step := range path {
		below = below.WithPrefix(step)
	}
	return set.Has(path) || !below.Empty()
}

func newCase() Case {
	first := &apps.Deployment{}
	must(0, json.Unmarshal([]byte(start), first))
	first.Spec.Template.Spec.Containers = []core.Container{container("fixed")}
	before := edited(update(&apps.Deployment{TypeMeta: first.TypeMeta}, first, "first"), 20, "second")
	after := edited(before, 1+random.Intn(5), oneOf("bad", "second"))
	now := edited(after, random.Intn(6), "later")

	c, conflicts := Case{Versions: []*apps.Deployment{before, after, now}}, false
	for _, version := range c.Versions {
		c.Stored = append(c.Stored, must(runtime.Encode(protobuf.NewSerializer(scheme.Scheme, scheme.Scheme), version)))
	}
	bad, later, both := changed(before, after), changed(after, now), changed(before, now)
	bad.Union(later).Iterate(func(path fieldpath.Path) {
		if touches(bad, path) && touches(later, path) {
			c.Overlaps = true
			conflicts = conflicts || touches(both, path)
		}
	})
	if !conflicts {
		text := func(d *apps.Deployment) []byte { return must(json.Marshal(bare(d))) }
		patch := must(strategicpatch.CreateTwoWayMergePatch(text(after), text(before), now))
		must(0, json.Unmarshal(must(strategicpatch.StrategicMergePatch(text(now), patch, now)), &c.Expected))
		c.Expected = update(before, c.Expected, "later") // as if the bad change had never been made
	}
	return c
}

func main() {
	random = rand.New(rand.NewSource(int64(must(strconv.Atoi(os.Args[1])))))
	for range must(strconv.Atoi(os.Args[2])) {
		fmt.Printf("%s\n", must(json.Marshal(newCase())))
	}
}
