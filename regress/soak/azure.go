// SPDX-License-Identifier: Apache-2.0

package main

// The standby's bucket is in Azurite, Microsoft's emulator. regress/object-servers/build installs it.

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"time"
)

const (
	azureAccount  = "soak"
	azureKey      = "soak"
	azureEndpoint = "http://" + hubIP + ":" + azurePort + "/" + azureAccount
	azureURL      = "az://" + azureAccount + "/west/db"
)

var encode = base64.StdEncoding.EncodeToString

func createContainer() bool {
	const version, expiry = "2020-12-06", "2999-01-01"
	mac := hmac.New(sha256.New, []byte(azureKey))
	fmt.Fprintf(mac, "%s\nwc\nb\nc\n\n%s\n\n\n%s\n\n", azureAccount, expiry, version)
	q, err := http.NewRequest("PUT", azureEndpoint+"/west?restype=container&sp=wc&ss=b&srt=c&se="+expiry+"&sv="+version+
		"&sig="+url.QueryEscape(encode(mac.Sum(nil))), nil)
	must(err)
	a, err := web.Do(q)
	if err != nil {
		return false
	}
	a.Body.Close()
	return a.StatusCode == http.StatusCreated || a.StatusCode == http.StatusConflict
}

func (r *round) startAzurite() (stop func()) {
	log, err := os.Create(r.dir + "/azure.log")
	must(err)
	defer log.Close()
	// Its one thread competes with all of the servers' threads.
	c := exec.Command("nice", "-n", "-10", *azurite, "--blobHost", hubIP, "--blobPort", azurePort, "--inMemoryPersistence")
	c.Env = []string{"PATH=" + os.Getenv("PATH"), "AZURITE_ACCOUNTS=" + azureAccount + ":" + encode([]byte(azureKey))}
	c.Dir, c.Stdout, c.Stderr = r.dir, log, log
	exited := launch(c)
	if !eventually(2*time.Minute, createContainer) {
		panic("Azurite does not start; see " + log.Name())
	}
	return func() { c.Process.Kill(); <-exited }
}
