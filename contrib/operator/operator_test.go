// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"
)

var (
	inA, inB = DatabaseSpec{Fleet: "a"}, DatabaseSpec{Fleet: "b"}
	ofBlue   = DatabaseSpec{Branch: Branch{Parent: "blue"}}
	blue     = dataName("shop", "blue")
)

func zone(name string) DatabaseSpec {
	return DatabaseSpec{FleetSelector: &metav1.LabelSelector{MatchLabels: map[string]string{"zone": name}}}
}

func TestNames(t *testing.T) {
	w := newWorld(t)
	w.equal("a stored name", blue, "blue-mylnuinf7sn4p")
	seen := map[string]bool{}
	for _, pair := range [][2]string{{"a-b", "c"}, {"a", "b-c"}, {"a", "b--c"}, {"a", strings.Repeat("x-", 31) + "y"}, {"a", strings.Repeat("x-", 31) + "z"}} {
		name := dataName(pair[0], pair[1])
		label := name + "--" + branchName(pair[1])
		w.equal(label, regexp.MustCompile(`^[a-z](-?[a-z0-9])*--[a-z](-?[a-z0-9])*$`).MatchString(label) && len(label) <= 63, true)
		w.equal(name+" is new and short", !seen[name] && len(name) <= 40, true)
		seen[name] = true
	}
	w.equal("main is the parent", branchName("main") != "main", true)
}

// The API server drops a field that its schema lacks.
func TestSchemasMatchTypes(t *testing.T) {
	type schema struct {
		Properties map[string]schema
		Items      *schema
	}
	w := newWorld(t)
	var compare func(s schema, kind reflect.Type)
	compare = func(s schema, kind reflect.Type) {
		if kind.Kind() == reflect.Slice {
			compare(*s.Items, kind.Elem())
		} else if kind.Kind() == reflect.Pointer {
			compare(s, kind.Elem())
		} else if kind.Kind() == reflect.Struct && kind != reflect.TypeFor[metav1.Time]() {
			var names []string
			for field := range kind.Fields() {
				name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
				names = append(names, name)
				compare(s.Properties[name], field.Type)
			}
			w.equal(kind.Name(), slices.Sorted(maps.Keys(s.Properties)), slices.Sorted(slices.Values(names)))
		}
	}
	text, err := os.ReadFile("deploy/crds.yaml")
	must(err)
	for i, kinds := range [][2]any{{DatabaseSpec{}, DatabaseStatus{}}, {FleetSpec{}, FleetStatus{}}} {
		var crd struct {
			Spec struct {
				Versions []struct {
					Schema struct{ OpenAPIV3Schema schema }
				}
			}
		}
		must(yaml.Unmarshal(bytes.Split(text, []byte("\n---\n"))[i], &crd))
		top := crd.Spec.Versions[0].Schema.OpenAPIV3Schema
		compare(top.Properties["spec"], reflect.TypeOf(kinds[0]))
		compare(top.Properties["status"], reflect.TypeOf(kinds[1]))
	}
}

func TestCreationSurvivesFailures(t *testing.T) {
	interrupt(t, "blue", func(w *world) func() {
		w.edit("shop", "blue", func(*Database) {})
		return func() {
			db := w.pass("shop", "blue")
			w.expect(db, "Asleep "+w.zoneOf(db)+" AsExpected")
			w.equal("databases", len(w.fleets["a"].databases)+len(w.fleets["b"].databases), 1)
		}
	})
	interrupt(t, "test", func(w *world) func() {
		w.apply("shop", "blue", inA)
		w.edit("shop", "test", func(db *Database) { db.Spec = ofBlue })
		return func() { w.expect(w.pass("shop", "test"), "Branched a AsExpected") }
	})
}

func TestMoveSurvivesFailures(t *testing.T) {
	for then, change := range map[string]func(*world) string{
		"nothing changes": func(*world) string { return "b" },
		"it is called off": func(w *world) string {
			w.apply("shop", "blue", inA)
			return "a"
		},
		"a third fleet is named": func(w *world) string {
			w.addFleet("c", w.fleets["a"].ca)
			w.edit("shop", "blue", func(db *Database) { db.Spec.Fleet = "c" })
			return "c"
		},
		"the target fails, and a selector calls it off": func(w *world) string {
			w.fleets["b"].isDown = w.holders(blue) != "b"
			w.edit("shop", "blue", func(db *Database) { db.Spec = zone("a") })
			return "a"
		},
	} {
		t.Run(then, func(t *testing.T) {
			interrupt(t, "blue", func(w *world) func() {
				w.apply("shop", "blue", inA)
				branch := w.apply("shop", "test", ofBlue)
				w.fleets["a"].databases[blue]["sleep"] = "never"
				before, secret := w.fleets["a"].databases[blue].attachment(), w.secret("shop", "blue-t4")
				w.edit("shop", "blue", func(db *Database) { db.Spec = inB })
				return func() {
					fleet := change(w)
					db := w.pass("shop", "blue")
					w.expect(db, "Asleep "+fleet+" AsExpected")
					w.equal("the fleets that have it", w.holders(blue), fleet)
					w.equal("the data and its settings", w.fleets[fleet].databases[blue].attachment(), before)
					w.equal("the host names", w.zoneOf(db)+w.zoneOf(branch), fleet+fleet)
					w.equal("the Secret", w.secret("shop", "blue-t4"), secret)
				}
			})
		})
	}
}

func TestDeletionSurvivesFailures(t *testing.T) {
	interrupt(t, "blue", func(w *world) func() {
		before := len(w.objects)
		w.apply("shop", "blue", DatabaseSpec{Fleet: "a", DeletionPolicy: "Delete"})
		w.apply("shop", "test", ofBlue)
		w.expect(w.remove("shop", "blue"), "Deleting a InUse")
		w.remove("shop", "test")
		return func() {
			w.equal("the object is gone", w.pass("shop", "blue") == nil, true)
			w.equal("databases", len(w.fleets["a"].databases), 0)
			w.equal("objects besides the two Secrets that Kubernetes deletes", len(w.objects)-2, before)
		}
	})
}

func TestMoveChecksBeforeItDetaches(t *testing.T) {
	for what, spoil := range map[string]func(*world){
		"down":     func(w *world) { w.fleets["b"].isDown = true },
		"seal key": func(w *world) { w.fleets["b"].lacksKey = true },
		"in use":   func(w *world) { w.fleets["a"].refusesToDetach = true },
		"CA":       func(w *world) { w.addFleet("b", newCA("other", w.clock)) },
	} {
		t.Run(what, func(t *testing.T) {
			w := newWorld(t)
			w.apply("shop", "blue", inA)
			spoil(w)
			w.expect(w.apply("shop", "blue", inB), "Asleep a MoveBlocked")
		})
	}
}

func TestRefusedMoveIsUndoneOnce(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", inA)
	w.fleets["b"].refusesToAttach = true
	w.expect(w.apply("shop", "blue", inB), "Asleep a MoveRefused")
	w.fleets["b"].refusesToAttach = false
	w.expect(w.pass("shop", "blue"), "Asleep a MoveRefused")
	w.expect(w.apply("shop", "blue", inB), "Asleep b AsExpected")
}

func TestDatabaseReturnsFromSilentTarget(t *testing.T) {
	for _, staysDown := range []bool{true, false} {
		interrupt(t, "blue", func(w *world) func() {
			w.apply("shop", "blue", inA)
			w.edit("shop", "blue", func(db *Database) { db.Spec = inB })
			w.before("POST", ":attach", func() { w.fleets["b"].isDown = true })
			return func() {
				if w.meanwhile = nil; w.fleets["b"].isDown && staysDown {
					w.expect(w.pass("shop", "blue"), "Asleep a MoveBlocked")
				}
				w.fleets["b"].isDown = false
				w.expect(w.pass("shop", "blue"), "Asleep b AsExpected")
			}
		})
	}
}

func TestMoveWaitsForTargetThatHasTheDatabase(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", inA)
	w.before("POST", ":attach", func() { w.failAt, w.after, w.crashes = w.requests+1, true, true })
	w.apply("shop", "blue", inB)
	w.failAt, w.fleets["b"].isDown = 0, true
	w.expect(w.pass("shop", "blue"), "Moving a Error")
	w.fleets["b"].isDown = false
	w.expect(w.pass("shop", "blue"), "Asleep b AsExpected")
}

func TestUnfinishedAttachIsRepeated(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", inA)
	w.fleets["b"].failsToClaim = true
	w.expect(w.apply("shop", "blue", inB), "Moving a Error")
	w.fleets["b"].failsToClaim = false
	w.expect(w.pass("shop", "blue"), "Asleep b AsExpected")
}

func TestDeletionDuringMove(t *testing.T) {
	for policy, holders := range map[string]int{"Retain": 1, "Delete": 0} {
		interrupt(t, "blue", func(w *world) func() {
			w.apply("shop", "blue", DatabaseSpec{Fleet: "a", DeletionPolicy: policy})
			w.edit("shop", "blue", func(db *Database) { db.Spec.Fleet = "b" })
			return func() {
				w.fleets["b"].isDown = w.holders(blue) != "b"
				w.equal("the object is gone", w.remove("shop", "blue") == nil, true)
				w.equal("fleets that have it", len(w.holders(blue)), holders)
			}
		})
	}
}

func TestForeignServiceDoesNotHoldMoveUp(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", inA)
	w.apply("shop", "test", ofBlue)
	w.store(&corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: system, Name: blue + "--test"}})
	db := w.apply("shop", "blue", inB)
	w.equal("the host name", w.zoneOf(db), "b")
	w.expect(db, "Asleep b AsExpected")
	w.expect(w.pass("shop", "test"), "Unknown b NameTaken")
}

func TestHostNameNeverPointsBack(t *testing.T) {
	interrupt(t, "blue", func(w *world) func() {
		w.apply("shop", "blue", inA)
		branch := w.apply("shop", "test", ofBlue)
		w.edit("shop", "blue", func(db *Database) { db.Spec = inB })
		return func() {
			if w.zoneOf(branch) == "b" {
				w.equal("the branch's host name", w.zoneOf(w.pass("shop", "test")), "b")
			}
		}
	})
}

func TestMoveWhileTheCAChanges(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", inA)
	w.setCA("b", slices.Concat(w.fleets["b"].ca.cert, newCA("next", w.clock).cert))
	w.expect(w.apply("shop", "blue", inB), "Asleep b AsExpected")
}

func TestMoveCarriesEverySetting(t *testing.T) {
	text, err := os.ReadFile("../../proto/t4pb/database.proto")
	must(err)
	var names []string
	settings := regexp.MustCompile(`(?s)// The settings\..*?// Requests ignore the rest`).Find(text)
	for _, field := range regexp.MustCompile(`(\w+) = \d+;`).FindAllSubmatch(settings, -1) {
		names = append(names, string(field[1]))
	}
	newWorld(t).equal("settingNames", settingNames, names)
}

func TestObjectsThatArriveTogetherSpread(t *testing.T) {
	w := newWorld(t)
	w.running = w.newOperator()
	w.before("POST", "/databases", func() { w.expect(w.apply("shop", "two", DatabaseSpec{}), "Asleep b AsExpected") })
	w.expect(w.apply("shop", "one", DatabaseSpec{}), "Asleep a AsExpected")
	w.expect(w.apply("shop", "three", DatabaseSpec{}), "Asleep a AsExpected")
}

func TestSilentFleetDoesNotOccupyTheWorkers(t *testing.T) {
	w := newWorld(t)
	w.running = w.newOperator()
	w.apply("shop", "one", inA)
	w.apply("shop", "two", inA)
	w.fleets["a"].timesOut = true
	w.pass("shop", "one")
	w.before("GET", "", func() { t.Fatal("the next pass waits for the fleet too") })
	w.expect(w.pass("shop", "two"), "Unknown a Error")
}

func TestOtherNamespaceCannotTakeTheTurn(t *testing.T) {
	w := newWorld(t)
	w.running = w.newOperator()
	w.before("GET", "/fleet", func() { w.equal("the Secret", w.apply("shop", "blue", inA).Status.SecretName, "blue-t4") })
	w.expect(w.apply("other", "thief", DatabaseSpec{Adopt: Adopt{Existing: blue}}), "Pending NothingToAdopt")
}

func TestPlacement(t *testing.T) {
	w := newWorld(t)
	w.expect(w.apply("shop", "one", DatabaseSpec{}), "Asleep a AsExpected")
	w.expect(w.apply("shop", "two", DatabaseSpec{}), "Asleep b AsExpected")
	w.expect(w.apply("shop", "three", zone("b")), "Asleep b AsExpected")
	w.expect(w.apply("shop", "three", zone("a")), "Asleep a AsExpected")
	w.expect(w.apply("shop", "four", zone("c")), "Pending FleetNotFound")
	w.watchFleets()
	w.fleets["b"].isDown = true
	w.expect(w.apply("shop", "four", DatabaseSpec{}), "Asleep a AsExpected")
}

func TestNamespacesAreSeparate(t *testing.T) {
	w := newWorld(t)
	victim := w.apply("shop", "blue", inA)
	w.apply("shop", "old", inA)
	w.remove("shop", "old")
	w.fleets["a"].databases["legacy"] = entry{"state": "ready", "run_state": "asleep", "labels": fields{namespaceLabel: "shop"}}
	before := toJSON(w.fleets["a"].databases)
	for _, spec := range []DatabaseSpec{ofBlue, {Adopt: Adopt{Retained: "old"}}, {Adopt: Adopt{Existing: blue}},
		{Adopt: Adopt{Existing: dataName("shop", "old")}}, {Adopt: Adopt{Existing: "legacy"}}} {
		spec.DeletionPolicy = "Delete"
		w.edit("other", "thief", func(db *Database) { db.Status, db.Labels = victim.Status, map[string]string{namespaceLabel: "shop"} })
		db := w.apply("other", "thief", spec)
		w.equal("the state", db.Status.State+db.Status.Endpoint, "Pending")
		w.equal("the Secret's keys", len(w.secret("other", "thief-t4")), 0)
		w.equal("it can be deleted", w.remove("other", "thief") == nil, true)
	}
	w.equal("the fleet", toJSON(w.fleets["a"].databases), before)
	w.expect(w.apply("shop", "mine", DatabaseSpec{Adopt: Adopt{Existing: "legacy"}}), "Asleep a AsExpected")
}

func TestRetainedDataNeedsAdoption(t *testing.T) {
	w := newWorld(t)
	adopts := DatabaseSpec{Adopt: Adopt{Retained: "blue"}}
	old := w.apply("shop", "blue", DatabaseSpec{Fleet: "b", HistoryRetention: "720h"})
	w.expect(w.apply("shop", "green", adopts), "Pending InUse")
	w.remove("shop", "blue")
	w.expect(w.apply("shop", "blue", DatabaseSpec{DeletionPolicy: "Delete"}), "Pending DataExists")
	w.remove("shop", "blue")
	db := w.pass("shop", "green")
	w.expect(db, "Asleep b AsExpected")
	w.equal("the endpoint", db.Status.Endpoint, old.Status.Endpoint)
	w.equal("the retention", w.fleets["b"].databases[blue].text("history_retention"), "720h")
}

func TestSettingsFollowTheSpec(t *testing.T) {
	w := newWorld(t)
	settings := func(spec DatabaseSpec) string {
		w.apply("shop", "blue", spec)
		e := w.fleets["a"].databases[blue]
		return strings.TrimSpace(e.text("quota_bytes") + " " + e.text("auto_compaction_mode") + " " + e.text("auto_compaction_retention"))
	}
	w.equal("created", settings(DatabaseSpec{Quota: "8Gi", Compaction: Compaction{Keep: "1h"}}), "8589934592 periodic 1h")
	w.equal("changed", settings(DatabaseSpec{Quota: "1M", Compaction: Compaction{KeepRevisions: 9}}), "1000000 revision 9")
	w.equal("removed", settings(DatabaseSpec{}), "0")
}

func TestRemovedSettingGoesAfterFailures(t *testing.T) {
	for _, exists := range []bool{false, true} {
		interrupt(t, "blue", func(w *world) func() {
			if exists {
				w.apply("shop", "blue", inA)
			}
			w.edit("shop", "blue", func(db *Database) { db.Spec = DatabaseSpec{Fleet: "a", HistoryRetention: "1h"} })
			return func() {
				w.expect(w.apply("shop", "blue", inA), "Asleep a AsExpected")
				w.equal("the retention", w.fleets["a"].databases[blue].text("history_retention"), "")
			}
		})
	}
}

func TestBranchOfMissingDataCanOnlyBeRetained(t *testing.T) {
	for what, lose := range map[string]func(*world){
		"database": func(w *world) { clear(w.fleets["a"].databases) },
		"record":   func(w *world) { delete(w.objects, "Secret/"+system+"/"+recordPrefix+blue) },
	} {
		t.Run(what, func(t *testing.T) {
			w := newWorld(t)
			w.apply("shop", "blue", inA)
			branch := w.apply("shop", "test", DatabaseSpec{Branch: ofBlue.Branch, DeletionPolicy: "Delete"})
			lose(w)
			w.equal("the object waits", w.remove("shop", "test") != nil && w.zoneOf(branch) == "a", true)
			w.equal("the object and its Service are gone", w.apply("shop", "test", ofBlue) == nil && w.zoneOf(branch) == "", true)
			w.equal("its record stays", w.hasRecord("test"), true)
		})
	}
}

func TestKamajiKeepsItsCredentialsUntilItLetsGo(t *testing.T) {
	for what, change := range map[string]func(*Database){
		"Asleep":   func(db *Database) { db.Spec.KamajiDataStore = false },
		"Deleting": markDeleted,
	} {
		t.Run(what, func(t *testing.T) {
			w := newWorld(t)
			w.apply("shop", "blue", DatabaseSpec{Fleet: "a", KamajiDataStore: true})
			store := &unstructured.Unstructured{}
			must(w.read("", "shop.blue", store))
			store.SetFinalizers([]string{"kamaji"})
			w.store(store)
			old := w.secret(system, recordPrefix+blue)
			w.edit("shop", "blue", change)
			w.clock = w.clock.Add(61 * time.Hour)
			w.expect(w.pass("shop", "blue"), what+" a InUse")
			now := w.secret(system, recordPrefix+blue)
			w.equal("the CAs", string(now["kamaji-ca.crt"]), string(old["kamaji-ca.crt"]))
			w.equal("renewed", !bytes.Equal(now["tls.crt"], old["tls.crt"]), true)
		})
	}
}

func TestKamajisPrefixReachesTheDatabase(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", DatabaseSpec{Fleet: "a", KamajiDataStore: true})
	store := &unstructured.Unstructured{}
	must(w.read("", "shop.blue", store))
	must(unstructured.SetNestedStringSlice(store.Object, []string{"shop/red"}, "status", "usedBy"))
	w.store(store)
	for range 2 {
		w.pass("shop", "blue")
		w.equal("the prefix", w.fleets["a"].databases[blue].text("etcd_prefix"), "/uid")
	}
}

func TestRetainedBranchLeavesNothingOnceExpired(t *testing.T) {
	w := newWorld(t)
	brief := DatabaseSpec{Branch: Branch{Parent: "blue", ExpiresAfter: "1h"}}
	w.apply("shop", "blue", inA)
	for _, name := range []string{"test", "other"} {
		w.apply("shop", name, brief)
		w.remove("shop", name)
	}
	w.clock = w.clock.Add(time.Hour)
	clear(w.branches)
	w.expect(w.apply("shop", "test", brief), "Branched a AsExpected")
	w.equal("the other's record", len(w.secret(system, recordPrefix+dataName("shop", "other"))), 0)
}

func TestMissingDataIsNotReplaced(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", inA)
	clear(w.fleets["a"].databases)
	w.expect(w.apply("shop", "blue", inB), "Missing a DataMissing")
	w.equal("databases", len(w.fleets["a"].databases)+len(w.fleets["b"].databases), 0)
}

func TestRenewalNeedsNoFleet(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", inA)
	first := w.secret("shop", "blue-t4")["tls.crt"]
	w.fleets["a"].isDown = true
	for _, step := range []struct {
		hours   time.Duration
		renewed bool
	}{{59, false}, {2, true}} {
		w.clock = w.clock.Add(step.hours * time.Hour)
		db := w.pass("shop", "blue")
		w.expect(db, "Unknown a Error")
		w.equal("Ready", meta.FindStatusCondition(db.Status.Conditions, "Ready").Status, metav1.ConditionUnknown)
		w.equal("renewed", !bytes.Equal(w.secret("shop", "blue-t4")["tls.crt"], first), step.renewed)
	}
}

func TestBranchExpires(t *testing.T) {
	w := newWorld(t)
	w.apply("shop", "blue", inA)
	w.expect(w.apply("shop", "test", DatabaseSpec{Branch: Branch{Parent: "blue", ExpiresAfter: "1h"}}), "Branched a AsExpected")
	w.clock = w.clock.Add(time.Hour)
	w.expect(w.pass("shop", "test"), "Branched a AsExpected") // the operator's clock may be wrong
	clear(w.branches)
	db := w.pass("shop", "test")
	w.expect(db, "Expired a AsExpected")
	w.equal("its Service", w.zoneOf(db), "")
}
