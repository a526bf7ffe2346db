package html

import (
	"bytes"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"fmt"
	"html/template"
	"io/fs"
	"maps"
	"net/http"
	"path"
	"slices"
	"sync"

	"github.com/klauspost/compress/gzhttp"
)

//go:embed files
var files embed.FS

// Assets is the path below which the stylesheet, the script and the icon are.
const Assets = "/-/assets/"

var assetTypes = map[string]string{
	"pier.css": "text/css; charset=utf-8", "pier.js": "text/javascript; charset=utf-8", "icon.svg": "image/svg+xml",
}

// Renderer renders pages. It is safe for concurrent use.
type Renderer struct {
	// templates has a function for each language, which parses the templates on its first call. Parsing is the most
	// expensive step of starting an empty node, and many nodes never serve a page.
	templates map[string]func() (*template.Template, error)
	version   string // changes with the assets
	compress  func(http.Handler) http.HandlerFunc
}

// New returns a Renderer.
func New() (*Renderer, error) {
	rd := &Renderer{templates: map[string]func() (*template.Template, error){}}
	sum := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(assetTypes)) {
		body, err := files.ReadFile("files/" + name)
		if err != nil {
			return nil, err
		}
		_, _ = sum.Write(body)
	}
	rd.version = hex.EncodeToString(sum.Sum(nil)[:8])
	for _, language := range languages {
		rd.templates[language] = sync.OnceValues(func() (*template.Template, error) {
			l, err := loadLocale(language)
			if err != nil {
				return nil, err
			}

			return template.New("").Funcs(rd.functions(l)).ParseFS(files, "files/*.html")
		})
	}
	wrap, err := gzhttp.NewWrapper()
	rd.compress = wrap
	return rd, err
}

// Page is a rendered page, or a file to download.
type Page struct {
	Body       []byte
	mediaType  string
	attachment string // the name of the file
}

// Render returns a page.
func (rd *Renderer) Render(f Frame, b Body) (Page, error) {
	if table, ok := b.(CSV); ok {
		return table.encode()
	}
	if raw, ok := b.(Raw); ok {
		return Page{Body: raw, mediaType: "application/json"}, nil
	}

	templates, err := rd.templates[f.Language]()
	if err != nil {
		return Page{}, fmt.Errorf("parse the page templates: %w", err)
	}

	var page pageBuffer
	err = templates.ExecuteTemplate(&page, b.page(), struct {
		Frame
		Body Body
		Page string
	}{f, b, b.page()})
	if err != nil {
		err = fmt.Errorf("render the page %s: %w", b.page(), err)
	}
	return Page{Body: page.body.Bytes(), mediaType: "text/html; charset=utf-8"}, err
}

// maxPage bounds a page, in bytes. A page shows an image's config, which may have long texts, and escaping makes some
// characters five times as long.
const maxPage = 6 << 20

type pageBuffer struct{ body bytes.Buffer }

func (b *pageBuffer) Write(p []byte) (int, error) {
	if b.body.Len()+len(p) > maxPage {
		return 0, fmt.Errorf("the page has more than %d bytes", maxPage)
	}
	return b.body.Write(p)
}

// ServeAsset answers with the file that the path names. Browsers may cache only the version that this node has: during
// an upgrade, another node may answer with another version.
func (rd *Renderer) ServeAsset(w http.ResponseWriter, r *http.Request) {
	name := path.Base(r.URL.Path)
	body, err := fs.ReadFile(files, "files/"+name)
	if assetTypes[name] == "" || err != nil || r.URL.Path != Assets+name {
		http.NotFound(w, r)
		return
	}
	w.Header().Set("Content-Type", assetTypes[name])
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-cache")
	if r.URL.Query().Get("v") == rd.version {
		w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
	}
	rd.send(w, r, http.StatusOK, body)
}

func (rd *Renderer) send(w http.ResponseWriter, r *http.Request, status int, body []byte) {
	rd.compress(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = w.Write(body)
	}))(w, r)
}
