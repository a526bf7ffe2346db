package ui

import (
	"net/http"

	"pier/api/access/httpguard"
	"pier/api/admin"
	"pier/api/client"
	"pier/api/ui/html"
)

// inventoryPage shows everything that confers trust.
type inventoryPage struct{ *UI }

func (p inventoryPage) route() {
	p.mux.Handle("GET /-/inventory", p.page(needs(httpguard.Admin), p.list))
}

func (p inventoryPage) list(r *http.Request, s *httpguard.Session) (html.Body, error) {
	inventory, err := admin.CallFromPage(p.admin, s.Request, r, client.GetInventory, client.None{})
	return html.NewInventory(inventory), err
}
