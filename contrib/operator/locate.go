// Finding out where the data is. A record or a catalog may have been restored from an older backup, so
// neither is proof by itself. A fleet that is silent or lacks the database proves nothing.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

// A listing is a database in one fleet's catalog.
type listing struct {
	fleet *fleet
	entry entry
}

// survey asks every fleet for a name. It fails if one does not answer, unless maySkip allows that.
func (o *operator) survey(ctx context.Context, name string, maySkip func(fleet string) bool) (found []listing, unknown error) {
	var list FleetList
	if err := o.kube.List(ctx, &list, client.InNamespace(o.namespace)); err != nil {
		return nil, err
	}
	for _, object := range list.Items {
		l, err := o.ask(ctx, object.Name, name)
		if err == nil && l.entry != nil {
			found = append(found, l)
		} else if err != nil && (maySkip == nil || !maySkip(object.Name)) {
			unknown = failure("LocationUnknown", "the fleet %s may have %s; waiting until it responds or is uninstalled: %v", object.Name, name, err)
		}
	}
	return found, unknown
}

func (o *operator) ask(ctx context.Context, fleet, name string) (l listing, err error) {
	if l.fleet, err = o.fleet(ctx, fleet); err == nil {
		l.entry, err = l.fleet.describe(ctx, name)
	}
	return l, err
}

// hasClaim is true if the bucket names this fleet as the database's own: only then is an attach a
// repetition. It wakes nothing.
func (l listing) hasClaim(ctx context.Context, r *record) (bool, error) {
	if !l.entry.belongsTo(r) {
		return false, nil
	}
	var result struct{ Repeated bool }
	err := l.fleet.call(ctx, "POST", "/databases/"+r.Database+":attach?dry_run=true", l.entry.attachment(), &result)
	return result.Repeated, err
}

// search returns the one fleet that has the database, with its CA and its claim.
func (j *job) search(ctx context.Context) (found listing, err error) {
	all, err := j.survey(ctx, j.root.Database, nil)
	if err != nil {
		return listing{}, err
	}
	for _, l := range all {
		switch hasClaim, err := l.hasClaim(ctx, j.root); {
		case err != nil:
			return listing{}, failure("LocationUnknown", "cannot tell which fleet has %s: %v", j.root.Database, err)
		case hasClaim && found.fleet != nil:
			return listing{}, ambiguous(j.root.Database, found.fleet, l.fleet)
		case hasClaim:
			found = l
		}
	}
	if found.fleet == nil {
		return found, j.missing()
	}
	return found, nil
}

func ambiguous(name string, a, b *fleet) error {
	return failure("LocationUnknown", "the fleets %s and %s both have %s: run t4 database detach in the wrong one", a.name, b.name, name)
}

func (j *job) missing() error {
	return failure("DataMissing", "%s is no longer in the fleet %s: restore, undrop or attach it; "+
		"the operator does not replace it with an empty database", j.root.Database, j.root.Fleet)
}

// locate returns where the database is, and corrects the record. While the record, the catalog and
// the object's Service agree, that takes one request to one fleet.
func (j *job) locate(ctx context.Context) (listing, error) {
	r := j.root
	if r.Move != nil {
		return listing{}, failure("Moving", "waiting until %s has moved", r.Database)
	}
	home, homeErr := j.ask(ctx, r.Fleet, r.Database)
	if homeErr != nil && !errors.Is(homeErr, errNoFleet) {
		return listing{}, homeErr
	}
	isRouted := false
	if home.entry.belongsTo(r) {
		s, err := j.service(ctx, j.record)
		if err != nil {
			return listing{}, err
		}
		// A fleet fails to open a database whose claim it lacks.
		if isRouted = s != nil && maps.Equal(s.Spec.Selector, home.fleet.pods); isRouted && home.entry["run_state"] != "failed" {
			return home, nil
		}
		if s == nil {
			if hasClaim, err := home.hasClaim(ctx, r); hasClaim || err != nil {
				return home, err
			}
		}
	}
	found, err := j.search(ctx)
	switch {
	case err != nil && isRouted:
		return home, nil // nothing changes, and the fleet's own error says more
	case err != nil:
		return listing{}, errors.Join(homeErr, err)
	case found.fleet.name == r.Fleet:
		return found, nil
	}
	return found, j.settleIn(ctx, found.fleet)
}

// settleIn points the host names at a fleet that has the database's claim, and saves that fleet.
func (j *job) settleIn(ctx context.Context, f *fleet) error {
	r := j.root
	branches, err := j.descendants(ctx, r)
	if err != nil {
		return err
	}
	for _, each := range append([]*record{r}, branches...) {
		// A Service that is missing or foreign is its own object's problem, and must not hold the others up.
		if _, err := j.pointService(ctx, f, each); err != nil {
			return err
		}
	}
	log.FromContext(ctx).Info("moved", "database", r.Database, "from", r.Fleet, "to", f.name)
	r.Fleet, r.Move = f.name, nil
	return j.save(ctx, r)
}

// noteData leaves a trace that outlives the operator's namespace. A copy under another name does not inherit it.
func (j *job) noteData(ctx context.Context) error {
	if isNoted(j.db) {
		return nil
	}
	old := clone(j.db)
	metav1.SetMetaDataAnnotation(&j.db.ObjectMeta, dataAnnotation, recordName(j.db))
	return j.kube.Patch(ctx, j.db, client.MergeFromWithOptions(old, client.MergeFromWithOptimisticLock{}))
}

func isNoted(db *Database) bool { return db.Annotations[dataAnnotation] == recordName(db) }

// hasHadData goes by what the tenant can write, so it may only keep the operator from acting.
func (o *operator) hasHadData(ctx context.Context, db *Database) (bool, error) {
	if isNoted(db) {
		return true, nil
	}
	// Release 0.4.0 left only the Secret. A restore may have removed its owner.
	var s corev1.Secret
	err := o.readSecret(ctx, client.ObjectKey{Namespace: db.Namespace, Name: secretName(db)}, &s)
	if isReadRefused(err) {
		return false, nil
	}
	isEarlier := slices.ContainsFunc(s.OwnerReferences, func(o metav1.OwnerReference) bool { return o.Kind == "Database" && o.UID != db.UID })
	return s.Type == clientType && !isEarlier, client.IgnoreNotFound(err)
}

func (j *job) lostRecord() error {
	return failure("DataMissing", "this object has had data, but its record is missing and no fleet has the data: restore them; "+
		"to start again, remove the annotation %s and the Secret %s", dataAnnotation, secretName(j.db))
}
