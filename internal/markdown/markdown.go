package markdown

import (
	"html/template"
	"regexp"
	"strings"
	"unicode"

	"github.com/yuin/goldmark"
	"github.com/yuin/goldmark/ast"
	"github.com/yuin/goldmark/extension"
	"github.com/yuin/goldmark/parser"
	"github.com/yuin/goldmark/text"
	"github.com/yuin/goldmark/util"
)

// idPrefix keeps the IDs of headings apart from those that the page's own buttons and scripts look for.
const idPrefix = "readme-"

// linkRelation tells browsers and search engines that a link was written by a user.
const linkRelation = "nofollow noreferrer ugc"

var externalURL = regexp.MustCompile(`^(https?://|mailto:)`)

// Render converts CommonMark with GitHub's tables, strikethrough and automatic links to HTML. It drops raw HTML, and
// replaces images and relative links with their text. Headings start at level 2, below the title of the page.
//
// Render returns "" if the source is too complex to render cheaply. The caller should then show it as plain text.
// Render is safe for concurrent use.
func Render(source string) template.HTML {
	source = strings.TrimPrefix(source, "\ufeff") // A byte order mark would turn a first heading into a paragraph.
	if len(source) > maxSource || strings.Count(source, `\|`) > maxEscapedPipes {
		return ""
	}

	// The budget stops the parser with a panic, which leaves the result empty. So would a bug in the parser.
	defer func() { _ = recover() }()

	limits := &budget{Context: parser.NewContext()}
	converter := goldmark.New(
		goldmark.WithExtensions(
			// By default, cells are aligned with a style attribute, which the pages' security policy forbids.
			extension.NewTable(extension.WithTableCellAlignMethod(extension.TableCellAlignAttribute)),
			extension.Strikethrough,
			extension.Linkify,
		),
		goldmark.WithParserOptions(
			parser.WithInlineParsers(util.Prioritized(limits, 0)),
			parser.WithParagraphTransformers(util.Prioritized(limits, 0)),
		),
	)

	data := []byte(source)
	document := converter.Parser().Parse(text.NewReader(data), parser.WithContext(limits))
	sanitizer{source: data, ids: map[string]bool{}}.visit(document)

	var out strings.Builder
	if err := converter.Renderer().Render(&out, data, document); err != nil {
		return ""
	}
	return template.HTML(out.String())
}

// sanitizer rewrites the images, links and headings of a parsed document. The renderer itself omits raw HTML.
type sanitizer struct {
	source []byte
	ids    map[string]bool
}

func (s sanitizer) visit(node ast.Node) {
	for child := node.FirstChild(); child != nil; {
		next := child.NextSibling() // The visit may replace the child.
		s.visit(child)
		child = next
	}

	switch node := node.(type) {
	case *ast.Image:
		replaceWithChildren(node)

	case *ast.Link:
		sanitizeLink(node)

	case *ast.AutoLink:
		node.SetAttributeString("rel", []byte(linkRelation))
		if node.AutoLinkType == ast.AutoLinkURL && !externalURL.Match(node.URL(s.source)) {
			node.Parent().ReplaceChild(node.Parent(), node, ast.NewString(node.Label(s.source)))
		}

	case *ast.Heading:
		node.Level = min(node.Level+1, 6)

		id := idPrefix + slug(string(node.Lines().Value(s.source)))
		if !s.ids[id] {
			s.ids[id] = true
			node.SetAttributeString("id", []byte(id))
		}
	}
}

func sanitizeLink(link *ast.Link) {
	heading, isInternal := strings.CutPrefix(string(link.Destination), "#")

	switch {
	case link.HasChildren() && isInternal:
		link.Destination = []byte("#" + idPrefix + strings.ToLower(heading))
	case link.HasChildren() && externalURL.Match(link.Destination):
		link.SetAttributeString("rel", []byte(linkRelation))
	default:
		replaceWithChildren(link)
	}
}

func replaceWithChildren(node ast.Node) {
	parent := node.Parent()
	for node.HasChildren() {
		child := node.FirstChild()
		node.RemoveChild(node, child)
		parent.InsertBefore(parent, node, child)
	}
	parent.RemoveChild(parent, node)
}

// slug derives an anchor from a heading as GitHub does, so that a table of contents keeps working.
func slug(heading string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r == ' ' || r == '-':
			return '-'
		case r == '_' || unicode.IsLetter(r) || unicode.IsMark(r) || unicode.IsDigit(r):
			return unicode.ToLower(r)
		default:
			return -1
		}
	}, strings.TrimSpace(heading))
}
