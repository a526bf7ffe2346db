package workloads

import (
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const pods = `{"apiVersion":"v1","kind":"List","metadata":{"resourceVersion":"","continue":""},"items":[
{"kind":"Pod","metadata":{"annotations":{"continue":"x"}},
 "spec":{"initContainers":[{"image":"r.lan:5000/init"}],"containers":[{"image":"nginx:1","ports":[{"port":1e999}]}],
  "volumes":[{"image":{"reference":"r.lan:5000/model:7"}}]},
 "status":{"containerStatuses":[{"image":"sha256:00","imageID":"docker-pullable://r.lan:5000/app@sha256:aa"}]}},
{"kind":"ControllerRevision","data":{"spec":{"template":{"spec":{"containers":[{"image":"q.io/db:2@sha256:bb"}]}}}}}]}`

// names formats images as a sorted, comma-separated list.
func names(all Images) string {
	var out []string
	for i := range all {
		out = append(out, i.Host+" "+i.Name)
	}
	slices.Sort(out)
	return strings.Join(out, ", ")
}

func TestReadFindsImagesInJSONAndPlainLists(t *testing.T) {
	const inPods = "docker.io library/nginx:1, " +
		"q.io db:2, q.io db@sha256:bb, r.lan:5000 app@sha256:aa, r.lan:5000 init:latest, r.lan:5000 model:7"
	for input, want := range map[string]string{
		pods: inPods, "\n" + pods + pods: inPods, "": "",
		"r.lan/team/app:1\r\nteam/hub:1\n3f227cd1404b localhost/b": "docker.io team/hub:1, localhost b:latest, " +
			"r.lan team/app:1",
	} {
		if all, err := Read(strings.NewReader(input)); err != nil || names(all) != want {
			t.Errorf("Read(%.40q) = %s, %v, want %s", input, names(all), err, want)
		}
	}
}

// A running container's digest must also count as used in the repository that the pod's spec names. The pod's status
// may name another repository if the machine knows the image under two names.
func TestDigestCountsInTheRequestedRepository(t *testing.T) {
	const input = `{"items":[
{"spec":{"containers":[{"name":"a","env":[{"name":"b"}],"image":"r.lan/prod:1"},{"image":"r.lan/side:1","name":"b"}]},
 "status":{"containerStatuses":[{"imageID":"r.lan/dev@sha256:bb","name":"b"},
  {"name":"a","image":"r.lan/dev:1","imageID":"r.lan/dev@sha256:aa"}]}},
{"spec":{},"status":{"containerStatuses":[{"name":"a","imageID":"r.lan/dev@sha256:cc"}]}}]}`
	const want = "r.lan dev:1, r.lan dev@sha256:aa, r.lan dev@sha256:bb, r.lan dev@sha256:cc, " +
		"r.lan prod:1, r.lan prod@sha256:aa, r.lan side:1, r.lan side@sha256:bb"

	if all, err := Read(strings.NewReader(input)); err != nil || names(all) != want {
		t.Errorf("images = %s, %v, want %s", names(all), err, want)
	}
}

func TestWrongListsAreRefused(t *testing.T) {
	var many strings.Builder
	for i := range maxImages + 1 {
		fmt.Fprintf(&many, "r.lan/app:%d\n", i)
	}

	for input, want := range map[string]string{
		strings.Replace(pods, `"continue":""`, `"continue":"abc"`, 1): "first page",
		pods + "error: forbidden":                                     "invalid character",
		"apiVersion: v1\nitems:\n- image: r.lan/app:1":                "YAML",
		strings.Repeat("[", 1000):                                     "nested",
		`{"a":"` + strings.Repeat("x", 2*maxToken) + `"}`:             "a JSON value has more than",
		`{"` + strings.Repeat("x", maxKey+1) + `":1}`:                 "a JSON key has more than",
		strings.Repeat("x", 1<<20):                                    "too long",
		many.String():                                                 "more than 100000 images",
	} {
		if _, err := Read(strings.NewReader(input)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Read(%.40q) = %v, want an error with %q", input, err, want)
		}
	}

	for end := 1; end < len(pods); end++ {
		if _, err := Read(strings.NewReader(pods[:end])); err == nil {
			t.Fatalf("a list that was truncated to %d bytes was accepted, want an error", end)
		}
	}
}

func FuzzRead(f *testing.F) {
	f.Add(pods)
	f.Add("r.lan/team/app:1@sha256:aa\n")
	f.Fuzz(func(t *testing.T, input string) {
		all, _ := Read(strings.NewReader(input))
		for i := range all {
			if i.Host == "" || !strings.ContainsAny(i.Name, ":@") || len(i.Name) > maxName+len(":latest") {
				t.Errorf("Read(%q) returned the malformed image %q", input, i)
			}
		}
	})
}

func TestClusterReadListsAllWorkloadsOrFails(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token, kind := r.Header.Get("Authorization"), filepath.Base(r.URL.Path)
		switch {
		case token != "Bearer all" && (token != "Bearer pods" || kind != "pods"):
			w.WriteHeader(http.StatusForbidden)
		case kind == "pods" && r.URL.Query().Get("continue") == "":
			_, _ = io.WriteString(w, `{"metadata":{"continue":"a+b"},"items":[{"image":"r.lan/first:1"}]}`)
		default:
			_, _ = fmt.Fprintf(w, `{"items":[{"image":"r.lan/%s:1%s"}]}`, kind, r.URL.Query().Get("continue"))
		}
	}))
	defer server.Close()

	c := Cluster{AccountDir: t.TempDir()}
	c.Host, c.Port, _ = net.SplitHostPort(server.Listener.Addr().String())
	write := func(name string, content []byte) {
		if err := os.WriteFile(filepath.Join(c.AccountDir, name), content, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	write("ca.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))

	write("token", []byte("all\n"))
	want := "r.lan controllerrevisions:1, r.lan cronjobs:1, r.lan first:1, r.lan jobs:1, " +
		"r.lan pods:1a+b, r.lan replicasets:1"
	if all, err := c.Read(t.Context()); err != nil || names(all) != want {
		t.Errorf("the cluster's images = %s, %v, want %s", names(all), err, want)
	}

	write("token", []byte("pods"))
	if all, err := c.Read(t.Context()); all != nil || err == nil || !strings.Contains(err.Error(), "ClusterRole") {
		t.Errorf("Read with permission to list only pods = %s, %v, want only an error about the ClusterRole", names(all), err)
	}
}
