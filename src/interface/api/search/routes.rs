//! The routes of the search.

use crate::routes::routes;
use crate::search;

routes! {
    Put "/v1/search" SearchIds(Any) Server [namespace] (SearchRequest) -> SearchResponse = search::search => "Find objects by the beginning of their id";
    Put "/v1/search/fuzzy" SearchNames(Any) Server [namespace] (FuzzySearchRequest) -> FuzzySearchResponse = crate::search::fuzzy::search => "Find objects by a part of their name";
}
