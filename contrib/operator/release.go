// What happens when a Database is deleted.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"errors"

	"sigs.k8s.io/controller-runtime/pkg/log"
)

// release leaves the tenant's Secret to Kubernetes, which deletes it with its owner.
func (j *job) release(ctx context.Context) error {
	r, err := j.load(ctx, recordName(j.db))
	if err != nil || r == nil || r.OwnerUID != j.db.UID {
		return err
	}
	if err := j.hold(ctx, r); reasonOf(err) == "DataMissing" {
		// Without its database's record, a branch is out of reach for good.
		j.record = r
		if err := j.deleteDataStore(ctx); err != nil {
			return err
		}
		return j.erase(ctx, r)
	} else if err != nil {
		return err
	}
	if err := j.finishMove(ctx); err != nil {
		return err
	}
	if err := j.deleteDataStore(ctx); err != nil {
		return err
	}
	branches, err := j.descendants(ctx, r)
	if err != nil {
		return err
	}
	// Nobody has had credentials for what was never finished, so it holds nothing to retain.
	isUnfinished := !r.Created && j.db.Spec.Adopt == (Adopt{})
	deletes := j.db.Spec.DeletionPolicy == "Delete" && r.Created || isUnfinished
	if deletes {
		for _, branch := range branches {
			if isOwned, err := j.hasOwner(ctx, branch); isOwned || err != nil {
				return cmp.Or(err, failure("InUse", "waiting for the deletion of its branch %s; "+
					"with deletionPolicy: Retain, branches keep working", branch.Owner))
			}
		}
		if err := j.deleteData(ctx); err != nil && !(isUnfinished && errors.Is(err, errNoFleet)) {
			return err
		}
		log.FromContext(ctx).Info("deleted", "database", r.path())
	}
	if err := j.deleteService(ctx, r); err != nil {
		return err
	}
	if !deletes && r.Created && !j.hasExpired(ctx, r) {
		r.Owner, r.OwnerUID = "", ""
		return j.save(ctx, r)
	}
	// A database takes its retained branches along. Those of a branch outlive it.
	if deletes && r.Branch == "" {
		for _, branch := range branches {
			if err := j.erase(ctx, branch); err != nil {
				return err
			}
		}
	}
	return j.forget(ctx, r)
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
	f, err := j.fleet(ctx, j.root.Fleet)
	if err != nil {
		return err
	}
	return j.publish(ctx, f)
}

func (j *job) deleteData(ctx context.Context) error {
	r := j.record
	if r.Branch != "" {
		_, s, err := j.enterDatabase(ctx)
		if err == nil {
			err = s.call(ctx, "DELETE", branchRoute(r.Branch)+"?force=true&keep_branches=true", nil, nil)
		}
		if isNotFound(err) || reasonOf(err) == "DataMissing" {
			return nil
		}
		return err
	}
	f, err := j.fleet(ctx, r.Fleet)
	if err != nil {
		return err
	}
	e, err := f.describe(ctx, r.Database)
	if err != nil || !e.belongsTo(r) {
		return err
	}
	return f.call(ctx, "DELETE", "/databases/"+r.Database+"?id="+e.text("id"), nil, nil)
}
