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

// Assets is the URL path prefix under which the stylesheet, the script and the icon are served.
const Assets = "/-/assets/"

// assetTypes maps the name of each asset to its content type. Other embedded files are never served.
var assetTypes = map[string]string{
	"pier.css": "text/css; charset=utf-8",
	"pier.js":  "text/javascript; charset=utf-8",
	"icon.svg": "image/svg+xml",
}

// Renderer renders pages. It is safe for concurrent use.
type Renderer struct {
	// templates maps each language to a function that parses the templates on first use. Parsing is deferred because it
	// is the most expensive step of starting an empty node, and many nodes never serve a page.
	templates map[string]func() (*template.Template, error)
	// version is a hash of the assets. It is part of their URLs, so that browsers fetch them again when they change.
	version  string
	compress func(http.Handler) http.HandlerFunc
}

// New returns the Renderer. It fails only if an embedded asset is missing or compression can't be set up. Templates are
// parsed on first use, so Render reports any errors in them.
func New() (*Renderer, error) { return sharedRenderer() }

// sharedRenderer depends only on the embedded files, so all nodes of a process can use the same templates.
var sharedRenderer = sync.OnceValues(newRenderer)

func newRenderer() (*Renderer, error) {
	version, err := hashAssets()
	if err != nil {
		return nil, err
	}

	compress, err := gzhttp.NewWrapper()
	if err != nil {
		return nil, err
	}

	rd := &Renderer{
		templates: map[string]func() (*template.Template, error){},
		version:   version,
		compress:  compress,
	}
	for _, language := range languages {
		rd.templates[language] = sync.OnceValues(func() (*template.Template, error) {
			return rd.parseTemplates(language)
		})
	}
	return rd, nil
}

// hashAssets returns a short hash of the contents of all assets.
func hashAssets() (string, error) {
	hash := sha256.New()
	for _, name := range slices.Sorted(maps.Keys(assetTypes)) {
		body, err := files.ReadFile("files/" + name)
		if err != nil {
			return "", err
		}
		_, _ = hash.Write(body)
	}
	return hex.EncodeToString(hash.Sum(nil)[:8]), nil
}

func (rd *Renderer) parseTemplates(language string) (*template.Template, error) {
	l, err := loadLocale(language)
	if err != nil {
		return nil, err
	}
	return template.New("").Funcs(rd.functions(l)).Funcs(formFunctions()).ParseFS(files, "files/*.html")
}

// Page is a rendered page, or a file to download.
type Page struct {
	Body      []byte
	mediaType string
	// attachment is the file name of a download. It is empty for content that the browser displays.
	attachment string
}

// templateData is the value that a page's template is executed with.
type templateData struct {
	Frame
	// Body is the page's Body, or a part of it; see With.
	Body any
	// Page is the name of the template. The layout uses it to choose the title and highlight the current menu item.
	Page string
}

// Render renders a page into memory, ready for Write. The frame's language must be a supported one, as returned by
// PreferencesOf. CSV, Raw and CACertificate bodies are rendered without the frame.
//
// Render fails if a template can't be parsed or executed, if the HTML would exceed 6 MiB, or if the frame has a
// Refusal whose form isn't on the page.
func (rd *Renderer) Render(frame Frame, body Body) (Page, error) {
	if frame.Refusal != nil && body.page() == "" {
		return Page{}, errNoForm
	}

	switch body := body.(type) {
	case CSV:
		return body.encode()
	case CACertificate:
		return Page{Body: body, mediaType: "application/x-pem-file", attachment: "pier-ca.pem"}, nil
	case Raw:
		return Page{Body: body, mediaType: "application/json"}, nil
	}

	templates, err := rd.templates[frame.Language]()
	if err != nil {
		return Page{}, fmt.Errorf("parse the page templates: %w", err)
	}

	var buffer pageBuffer
	data := templateData{Frame: frame, Body: body, Page: body.page()}
	if err := templates.ExecuteTemplate(&buffer, data.Page, data); err != nil {
		return Page{}, fmt.Errorf("render the page %s: %w", data.Page, err)
	}

	if frame.Refusal != nil && !frame.Refusal.shown {
		return Page{}, errNoForm
	}
	return Page{Body: buffer.body.Bytes(), mediaType: "text/html; charset=utf-8"}, nil
}

// maxPage is the maximum size of a rendered page, in bytes. An image's configuration can contain long strings, and HTML
// escaping makes some characters five times as long.
const maxPage = 6 << 20

// pageBuffer is a buffer that refuses to grow beyond maxPage bytes.
type pageBuffer struct{ body bytes.Buffer }

func (b *pageBuffer) Write(p []byte) (int, error) {
	if b.body.Len()+len(p) > maxPage {
		return 0, fmt.Errorf("the page has more than %d bytes", maxPage)
	}
	return b.body.Write(p)
}

// ServeAsset serves the stylesheet, script or icon that the URL names. It responds with 404 to any other path.
func (rd *Renderer) ServeAsset(w http.ResponseWriter, r *http.Request) {
	name := path.Base(r.URL.Path)
	contentType, isAsset := assetTypes[name]
	if !isAsset || r.URL.Path != Assets+name {
		http.NotFound(w, r)
		return
	}

	body, err := fs.ReadFile(files, "files/"+name)
	if err != nil {
		http.NotFound(w, r)
		return
	}

	// During a rolling upgrade, a page from another node may request a different version of the asset. Allow caching
	// only if this node has the requested version.
	cacheControl := "no-cache"
	if r.URL.Query().Get("v") == rd.version {
		cacheControl = "public, max-age=31536000, immutable"
	}

	w.Header().Set("Content-Type", contentType)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", cacheControl)
	rd.send(w, r, http.StatusOK, body)
}

// send writes a response, and compresses it if the client supports that.
func (rd *Renderer) send(w http.ResponseWriter, r *http.Request, status int, body []byte) {
	write := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
		_, _ = w.Write(body)
	})
	rd.compress(write).ServeHTTP(w, r)
}
