// The names that follow from a Database's namespace and name. Changing them would orphan data.
//
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"crypto/sha256"
	"encoding/base32"
	"strings"
)

const (
	finalizer      = group + "/database"
	namespaceLabel = group + "/namespace" // in a fleet's catalog: the namespace that may use the database
	databaseLabel  = group + "/database"  // on records and Services: the database, also for its branches
	recordLabel    = group + "/record"    // on Services and DataStores: the record that they belong to
	dataAnnotation = group + "/data"      // on a Database that has had data: the name of its record

	maxHostLabel = 63
)

// dataName is unique among all namespaces, and valid both for a t4 database and for a Service.
func dataName(namespace, name string) string {
	return shorten(name, 20) + "-" + digest(namespace+"/"+name, 13)
}

// recordName names the record that the object asks for. It may belong to somebody else.
func recordName(db *Database) string {
	switch {
	case db.Spec.Adopt.Existing != "":
		return db.Spec.Adopt.Existing
	case db.Spec.Adopt.Retained != "":
		return dataName(db.Namespace, db.Spec.Adopt.Retained)
	}
	return dataName(db.Namespace, db.Name)
}

// branchName needs to be unique only within the parent's namespace.
func branchName(name string) string {
	if name == shorten(name, 20) && name != "main" {
		return name
	}
	return shorten(name, 12) + "-" + digest(name, 7)
}

func secretName(db *Database) string { return db.Name + "-t4" }

// dataStoreName is unique, because neither part has a dot. It also fits into a label's value.
func dataStoreName(db *Database) string {
	if name := db.Namespace + "." + db.Name; len(name) <= 63 {
		return name
	}
	return dataName(db.Namespace, db.Name)
}

// shorten also removes "--", which stands for a slash in a host name.
func shorten(name string, length int) string {
	name = strings.Join(strings.FieldsFunc(name, func(c rune) bool { return c == '-' }), "-")
	return strings.TrimSuffix(name[:min(len(name), length)], "-")
}

func digest(text string, length int) string {
	sum := sha256.Sum256([]byte(text))
	return strings.ToLower(base32.StdEncoding.EncodeToString(sum[:])[:length])
}
