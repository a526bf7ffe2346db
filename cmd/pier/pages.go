package main

import (
	"iter"

	"github.com/spf13/cobra"

	"pier/api/client"
)

// pages iterates over the pages of a list in the admin API, and requests each page only when the loop reaches it. If a
// request fails, the iterator yields the error and stops.
//
// advance updates the request so that it asks for the page after the given one, and reports whether that page exists.
func pages[Request, Page any](
	cmd *cobra.Command, o *controlOptions, list client.Call[Request, Page], first Request,
	advance func(*Request, Page) bool,
) iter.Seq2[Page, error] {
	return func(yield func(Page, error) bool) {
		request := first

		for {
			page, err := callAPI(cmd, o, list, request)
			if err != nil {
				yield(page, err)
				return
			}

			if !yield(page, nil) {
				return
			}
			if !advance(&request, page) {
				return
			}
		}
	}
}

func nextRepositories(request *client.ListRequest, page client.Repositories) bool {
	request.After = page.Next
	return page.Next != ""
}

func nextTags(request *client.ListRequest, page client.Tags) bool {
	request.After = page.Next
	return page.Next != ""
}

func nextTrash(request *client.ListRequest, page client.Trash) bool {
	request.After = page.Next
	return page.Next != ""
}

func nextMatches(request *client.FindRequest, page client.Found) bool {
	request.After = page.Next
	return page.Next != ""
}

func nextEvents(request *client.EventsRequest, page client.Events) bool {
	request.After = page.Next
	return page.More
}
