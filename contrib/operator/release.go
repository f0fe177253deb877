// What happens when a Database is deleted.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/log"
)

// release leaves the tenant's Secret to Kubernetes, which deletes it with its owner.
func (j *job) release(ctx context.Context) error {
	r, err := j.load(ctx, recordName(j.db))
	if err != nil || r == nil || r.OwnerUID != j.db.UID {
		return err
	}
	if err := j.catchUp(ctx, r); err != nil {
		return err
	}
	// Nobody has had credentials for what was never finished, so it holds nothing to retain.
	isUnfinished := !r.Created && j.db.Spec.Adopt == (Adopt{})
	deletes := j.db.Spec.DeletionPolicy == "Delete" && r.Created || isUnfinished
	if err := j.hold(ctx, r); reasonOf(err) == "DataMissing" && (!deletes || isUnfinished) {
		// The record of the branch's database may yet be restored.
		j.record = r
		if err := j.deleteDataStore(ctx); err != nil {
			return err
		}
		return j.retain(ctx)
	} else if err != nil {
		return suggestRetain(err)
	}
	if j.record == j.root || j.root.Owner == "" {
		// With Retain, the record keeps a move that cannot go on, for whoever adopts it.
		if err := j.finishMove(ctx); err != nil && (deletes || errors.Is(err, errNotSaved)) {
			return suggestRetain(err)
		}
	}
	if err := j.deleteDataStore(ctx); err != nil {
		return err
	}
	if !deletes {
		if err := j.keepControlPlanes(ctx); isOutOfReach(err) || reasonOf(err) == "Moving" {
			log.FromContext(ctx).Error(err, "retained without a branch", "database", r.path())
		} else if err != nil {
			return err
		}
		return j.retain(ctx)
	}
	branches, err := j.descendants(ctx, r)
	if err != nil {
		return err
	}
	if owner, err := j.branchInUse(ctx, branches); owner != "" || err != nil {
		return cmp.Or(err, failure("InUse", "waiting for the deletion of its branch %s; "+
			"with deletionPolicy: Retain, branches keep working", owner))
	}
	if err := j.deleteData(ctx); err != nil && !(isUnfinished && isOutOfReach(err)) {
		return suggestRetain(err)
	}
	log.FromContext(ctx).Info("deleted", "database", r.path())
	// A database takes its retained branches along. Those of a branch outlive it.
	if r.Branch == "" {
		for _, branch := range branches {
			if err := j.erase(ctx, branch); err != nil {
				return err
			}
		}
	}
	return j.erase(ctx, r)
}

func isOutOfReach(err error) bool {
	return errors.Is(err, errNoFleet) || reasonOf(err) == "DataMissing"
}

func suggestRetain(err error) error {
	if isOutOfReach(err) {
		return fmt.Errorf("%w; deletionPolicy: Retain lets the object go", err)
	}
	return err
}

func (j *job) retain(ctx context.Context) error {
	r := j.record
	if !r.Created || j.hasExpired(ctx, r) {
		return j.erase(ctx, r)
	}
	if err := j.deleteService(ctx, r); err != nil {
		return err
	}
	if r.Owner, r.OwnerUID = "", ""; r.Move != nil {
		r.Move.Generation = 0 // the next owner counts its own
	}
	return j.save(ctx, r)
}

// branchInUse returns the name of an object that has one of the branches, also if its record is lost.
func (j *job) branchInUse(ctx context.Context, branches []*record) (string, error) {
	for _, branch := range branches {
		if isOwned, err := j.hasOwner(ctx, branch); isOwned || err != nil {
			return branch.Owner, err
		}
	}
	var list DatabaseList
	if err := j.kube.List(ctx, &list, client.InNamespace(j.db.Namespace)); err != nil {
		return "", err
	}
	for _, db := range list.Items {
		if parent := db.Spec.Branch.Parent; parent == j.db.Name || dataName(db.Namespace, parent) == j.record.name {
			if hasHadData, err := j.hasHadData(ctx, &db); hasHadData || err != nil {
				return db.Name, err
			}
		}
	}
	return "", nil
}

// erase removes the record last, because it is the only trace of the Service.
func (o *operator) erase(ctx context.Context, r *record) error {
	if err := o.deleteService(ctx, r); err != nil {
		return err
	}
	return o.forget(ctx, r)
}

// keepServing renews the certificate while a deletion waits. Kamaji needs it to let go.
func (j *job) keepServing(ctx context.Context) error {
	if j.root == nil || !j.record.Created || j.hasExpired(ctx, j.record) {
		return nil
	}
	_, routeErr := j.route(ctx)
	if errors.Is(routeErr, errNotSaved) {
		return routeErr
	}
	f, err := j.fleet(ctx, j.root.Fleet)
	if err != nil {
		return err
	}
	return errors.Join(routeErr, j.publish(ctx, f))
}

// deleteData fails for data that is only missing: its record has the only key to it, should it return.
func (j *job) deleteData(ctx context.Context) error {
	r := j.record
	at, err := j.locate(ctx)
	switch {
	case reasonOf(err) == "DataMissing" && j.isDropped(ctx):
		return nil
	case err != nil:
		return err
	case r.Branch == "":
		return at.fleet.call(ctx, "DELETE", "/databases/"+r.Database+"?id="+at.entry.text("id"), nil, nil)
	}
	s, err := j.enter(at.fleet, j.root)
	if err == nil {
		err = s.call(ctx, "DELETE", branchRoute(r.Branch)+"?force=true&keep_branches=true", nil, nil)
	}
	if isNotFound(err) {
		return nil
	}
	return err
}

// isDropped is false if in doubt.
func (j *job) isDropped(ctx context.Context) (found bool) {
	if f, err := j.fleet(ctx, j.root.Fleet); err == nil {
		_ = f.list(ctx, "/databases?dropped=true&prefix="+j.root.Database, func(e entry) error {
			found = found || e.belongsTo(j.root)
			return nil
		})
	}
	return found
}
