package apitest

import (
	"encoding/json"
	"strings"

	"github.com/opencontainers/go-digest"

	"pier/fsm"
)

// File is an artifact with one file, as `oras push` and `oras attach` make it.
type File struct {
	Type    string // of the artifact and of its file
	Name    string
	Content []byte
	// Subject, Tag and User may be empty.
	Subject   digest.Digest
	Tag, User string
}

// PushFile pushes an artifact to the first node.
func (f *Fixture) PushFile(repo string, a File) digest.Digest {
	f.Helper()
	var login []string
	if a.User != "" {
		login = []string{f.As(a.User)}
	}
	blob := func(mediaType string, content []byte) fsm.Descriptor {
		f.Want(f.Do("POST", "/v2/"+repo+"/blobs/uploads/?digest="+DigestOf(content), content, login...), 201, "")
		return fsm.Descriptor{MediaType: mediaType, Digest: digest.FromBytes(content), Size: int64(len(content))}
	}
	file, config := blob(a.Type, a.Content), blob("application/vnd.oci.empty.v1+json", []byte("{}"))
	file.Annotations = map[string]string{"org.opencontainers.image.title": a.Name}
	if strings.Contains(a.Type, "helm") {
		config.MediaType = "application/vnd.cncf.helm.config.v1+json"
	}
	m := map[string]any{
		"schemaVersion": 2, "mediaType": fsm.TypeOCIManifest, "artifactType": a.Type, "config": config,
		"layers": []fsm.Descriptor{file},
	}
	if a.Subject != "" {
		info, err := f.Nodes[0].State.StatManifest(fsm.Repo(repo), a.Subject)
		f.Must(info, err)
		m["subject"] = fsm.Descriptor{MediaType: info.MediaType, Digest: a.Subject, Size: info.Size}
	}
	body, err := json.Marshal(m)
	f.Must(body, err)
	if a.Tag == "" {
		a.Tag = DigestOf(body)
	}
	f.Want(f.Do("PUT", "/v2/"+repo+"/manifests/"+a.Tag, body, append(login, "Content-Type: "+fsm.TypeOCIManifest)...),
		201, "")
	return digest.FromBytes(body)
}
