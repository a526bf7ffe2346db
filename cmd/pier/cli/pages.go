package cli

import (
	"iter"

	"pier/api/client"
)

// Pages iterates over the pages of a list in the admin API, and requests each page only when the loop reaches it. If a
// request fails, the iterator yields the error and stops.
//
// advance updates the request so that it asks for the page after the given one, and reports whether that page exists.
func (s *Session) Pages[Request, Page any](
	list client.Call[Request, Page], first Request,
	advance func(*Request, Page) bool,
) iter.Seq2[Page, error] {
	return func(yield func(Page, error) bool) {
		request := first

		for {
			page, err := s.Call(list, request)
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

func nextRepositories(request *client.RepositoriesRequest, page client.Repositories) bool {
	request.After = page.Next
	return page.Next != ""
}

// NextTags advances a request to the next page of a repository's tags; see Pages.
func NextTags(request *client.TagsRequest, page client.Tags) bool {
	request.After = page.Next
	return page.Next != ""
}

// NextMoves advances a request to the next page of a tag's history; see Pages.
func NextMoves(request *client.TagRequest, page []client.Move) bool {
	request.Skip += len(page)
	return len(page) == client.HistoryPageSize
}

// NextTrash advances a request to the next page of the trash; see Pages.
func NextTrash(request *client.TrashRequest, page client.Trash) bool {
	request.After = page.Next
	return page.Next != ""
}

// NextMatches advances a request to the next page of a search's matches; see Pages.
func NextMatches(request *client.FindRequest, page client.Found) bool {
	request.After = page.Next
	return page.Next != ""
}

// NextEvents advances a request to the next page of events; see Pages.
func NextEvents(request *client.EventsRequest, page client.Events) bool {
	request.After = page.Next
	return page.More
}
