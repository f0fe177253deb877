// What the operator concludes when fleets are silent, or when they or its records were restored.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"maps"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/controller-runtime/pkg/reconcile"
)

var blueService = "Service/" + system + "/" + blue

func recordKey(name string) string {
	return "Secret/" + system + "/" + recordPrefix + dataName("shop", name)
}

func (w *world) hasRecord(name string) bool { return w.objects[recordKey(name)] != nil }
func (w *world) uninstall(fleet string)     { delete(w.objects, "Fleet/"+system+"/"+fleet) }

// backUp returns the function that restores an object.
func (w *world) backUp(key string) func() {
	old := w.objects[key]
	return func() { w.objects[key] = old }
}

// watchFleets starts an operator that stays, and has seen each fleet.
func (w *world) watchFleets() {
	w.running = w.newOperator()
	for name := range w.fleets {
		_, err := w.running.reconcileFleet(w.t.Context(), reconcile.Request{NamespacedName: w.running.own(name)})
		must(err)
	}
}

func TestLostRecordAndSilentFleet(t *testing.T) {
	for _, spec := range []DatabaseSpec{{}, inB, zone("b")} {
		w := newWorld(t)
		w.watchFleets() // before the database came
		w.apply("shop", "blue", inA)
		delete(w.objects, recordKey("blue"))
		check := func() {
			w.fleets["a"].isDown = true
			w.expect(w.apply("shop", "blue", spec), "Pending LocationUnknown")
			w.fleets["a"].isDown = false
			w.expect(w.pass("shop", "blue"), "Pending DataExists")
			w.equal("the fleets that have it", w.holders(blue), "a")
		}
		check()
		// In a new cluster, nothing shows that the object has had data.
		delete(w.objects, "Database/shop/blue")
		delete(w.objects, "Secret/shop/blue-t4")
		w.running = nil
		check()
		w.watchFleets()
		check()
	}
}

func TestLostRecordAndEmptyFleet(t *testing.T) {
	for _, name := range []string{"blue", "test"} {
		w := newWorld(t)
		w.apply("shop", "blue", inA)
		w.apply("shop", "test", ofBlue)
		delete(w.objects, recordKey(name))
		delete(w.fleets["a"].databases, dataName("shop", name))
		clear(w.branches)
		secret := "Secret/shop/" + name + "-t4"
		restore := w.backUp(secret)
		delete(w.objects, secret)
		w.expect(w.pass("shop", name), "Pending DataMissing")
		restore()
		w.edit("shop", name, func(db *Database) { db.Annotations = nil }) // as 0.4.0 has left it
		w.expect(w.pass("shop", name), "Pending DataMissing")
		delete(w.objects, secret)
		w.equal("it starts again as the message says", w.pass("shop", name).Status.SecretName, name+"-t4")
	}
}

func TestRecordFromBeforeMove(t *testing.T) {
	const corrected, unknown = "Asleep b AsExpected", "Unknown a LocationUnknown"
	relist := func(w *world, isStale bool) {
		w.fleets["a"].databases[blue], w.fleets["a"].isStale = maps.Clone(w.fleets["b"].databases[blue]), isStale
	}
	for what, c := range map[string]struct {
		change func(*world)
		want   string
	}{
		"alone":                       {func(*world) {}, corrected},
		"the source is gone":          {func(w *world) { w.uninstall("a") }, corrected},
		"the source is silent":        {func(w *world) { w.fleets["a"].isDown = true }, "Unknown a Error"},
		"the target is silent":        {func(w *world) { w.fleets["b"].isDown = true }, unknown},
		"the target has a namesake":   {func(w *world) { w.fleets["b"].databases[blue]["client_ca"] = "" }, "Missing a DataMissing"},
		"the source has a copy":       {func(w *world) { relist(w, false) }, unknown},
		"the source's catalog is old": {func(w *world) { relist(w, true) }, corrected},
		"and the Service is lost":     {func(w *world) { relist(w, true); delete(w.objects, blueService) }, corrected},
	} {
		t.Run(what, func(t *testing.T) {
			w := newWorld(t)
			w.apply("shop", "blue", inA)
			w.apply("shop", "test", ofBlue)
			restore := w.backUp(recordKey("blue"))
			w.apply("shop", "blue", inB)
			restore()
			c.change(w)
			w.equal("the branch's host name", w.zoneOf(w.pass("shop", "test")), "b")
			restore()
			db := w.pass("shop", "blue")
			w.expect(db, c.want)
			w.equal("the host name", w.zoneOf(db), "b")
		})
	}
}

func TestRecordFromTheMiddleOfAStep(t *testing.T) {
	for _, request := range []string{"/databases", ":detach?id=", ":attach"} {
		for policy, holders := range map[string]string{"Retain": "c", "Delete": ""} {
			w := newWorld(t)
			w.addFleet("c", w.fleets["a"].ca)
			var restore func()
			w.before("POST", request, func() { restore = w.backUp(recordKey("blue")) })
			for _, fleet := range []string{"a", "b", "c"} {
				w.apply("shop", "blue", DatabaseSpec{Fleet: fleet, DeletionPolicy: policy})
			}
			restore()
			w.pass("shop", "blue")
			w.expect(w.pass("shop", "blue"), "Asleep c AsExpected")
			restore()
			w.equal("the object is gone", w.remove("shop", "blue") == nil, true)
			w.equal("the data and the record", []any{w.holders(blue), w.hasRecord("blue")}, []any{holders, holders != ""})
		}
	}
}

func TestFleetThatIsNotYetRestored(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", inA)
	w.apply("shop", "old", DatabaseSpec{Fleet: "a", DeletionPolicy: "Delete"})
	w.apply("shop", "test", DatabaseSpec{Branch: Branch{Parent: "blue", ExpiresAfter: "1h"}})
	backup := w.fleets["a"].databases
	w.fleets["a"].databases, w.clock = map[string]entry{}, w.clock.Add(time.Hour)
	delete(w.objects, blueService)
	w.equal("the host name", w.zoneOf(w.pass("shop", "blue")), "")
	w.expect(w.pass("shop", "test"), "Missing a DataMissing")
	w.expect(w.remove("shop", "old"), "Deleting a DataMissing")
	w.expect(w.apply("shop", "new", DatabaseSpec{}), "Asleep b AsExpected")
	w.fleets["a"].databases = backup
	w.equal("the host name", w.zoneOf(w.pass("shop", "blue")), "a")
	w.equal("the deletion ends", w.pass("shop", "old") == nil && len(backup) == 1, true)
}

func TestBranchWithoutRecordHoldsDeletionUp(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", DatabaseSpec{Fleet: "a", DeletionPolicy: "Delete"})
	w.apply("shop", "test", ofBlue)
	delete(w.objects, recordKey("test"))
	w.expect(w.remove("shop", "blue"), "Deleting a InUse")
}

func TestAdoptionDoesNotChooseBetweenNamesakes(t *testing.T) {
	w := newWorld(t)
	for _, f := range w.fleets {
		f.databases["legacy"] = entry{"state": "ready", "run_state": "asleep", "labels": fields{namespaceLabel: "shop"}}
	}
	spec := DatabaseSpec{Adopt: Adopt{Existing: "legacy"}}
	w.expect(w.apply("shop", "mine", spec), "Pending LocationUnknown")
	w.fleets["a"].isDown = true
	w.expect(w.pass("shop", "mine"), "Pending LocationUnknown")
	spec.Fleet = "b"
	w.expect(w.apply("shop", "mine", spec), "Asleep b AsExpected")
}

func TestRetainKeepsUnfinishedMove(t *testing.T) {
	for _, returns := range []bool{true, false} {
		w := newWorld(t)
		w.apply("shop", "blue", inA)
		w.apply("shop", "test", ofBlue)
		a, b := w.fleets["a"], w.fleets["b"]
		w.before("POST", ":detach?id=", func() { a.isDown = true })
		w.expect(w.apply("shop", "blue", inB), "Moving a Error")
		install := w.backUp("Fleet/" + system + "/a")
		w.uninstall("a")
		w.equal("the object is gone", w.remove("shop", "blue") == nil, true)
		adopts := DatabaseSpec{Adopt: Adopt{Retained: "blue"}}
		if returns {
			install()
			a.isDown = false
			w.expect(w.pass("shop", "test"), "Branched b AsExpected")
		} else {
			w.expect(w.apply("shop", "green", adopts), "Moving a FleetNotFound")
			a.databases, b.databases = b.databases, a.databases // the administrator attaches it
		}
		w.expect(w.apply("shop", "green", adopts), "Asleep b AsExpected")
	}
}

func TestRetainKeepsWhatKamajiDeletes(t *testing.T) {
	for _, isDeleted := range []bool{true, false} {
		interrupt(t, "blue", func(w *world) func() {
			usedBy := func(names ...any) {
				store := fetch[unstructured.Unstructured](w, "", "shop.blue")
				store.Object["status"] = fields{"usedBy": names}
				w.store(store)
			}
			w.apply("shop", "blue", DatabaseSpec{Fleet: "a", KamajiDataStore: true})
			usedBy("shop/gone", "shop/live")
			w.pass("shop", "blue")
			for i, key := range []string{"/live/a", "/gone/a", "/gone/b"} {
				w.deletions = append(w.deletions, entry{"revision": 9 - i, "keys": []string{key}})
			}
			if usedBy("shop/live"); isDeleted {
				w.edit("shop", "blue", markDeleted)
			}
			return func() {
				w.equal("the object is gone", w.pass("shop", "blue") == nil, isDeleted)
				w.equal("the branches", w.branches, map[string]bool{blue + "/kamaji-7": true})
				w.equal("a second record", w.hasRecord("blue-kamaji-2"), false)
				w.expect(w.apply("shop", "again", DatabaseSpec{Adopt: Adopt{Retained: "blue-kamaji-1"}}), "Branched a AsExpected")
			}
		})
	}
}

func TestAdoptionNeverCreates(t *testing.T) {
	for name, c := range map[string][2]string{"blue": {"/databases", "Missing a DataMissing"}, "test": {"/branches", "Pending a NothingToAdopt"}} {
		w := newWorld(t)
		var restore func()
		w.before("POST", c[0], func() { restore = w.backUp(recordKey(name)) })
		w.apply("shop", "blue", inA)
		w.apply("shop", "test", ofBlue)
		w.remove("shop", name)
		restore()
		delete(w.fleets["a"].databases, dataName("shop", name))
		clear(w.branches)
		w.expect(w.apply("shop", "green", DatabaseSpec{Adopt: Adopt{Retained: name}}), c[1])
	}
}
