//! One page of locks for several prefixes.

use std::cmp::Reverse;

use tenure_core::{LockView, Page, Sort};

/// Merges the pages of several prefixes into one of `page`'s size. The prefixes are sorted, and none covers another.
pub(crate) fn merged(page: &Page<'_>, pages: Vec<Vec<LockView>>) -> Vec<LockView> {
    let is_one = pages.len() == 1;
    let mut locks: Vec<LockView> = pages.into_iter().flatten().collect();
    if is_one {
        return locks;
    }
    match page.sort {
        Sort::Name => {}
        Sort::Waiters => locks.sort_by_key(|lock| Reverse(lock.queue_length)),
        Sort::HeldFor => locks.sort_by_key(|lock| Reverse(lock.oldest_hold())),
    }
    // If the page of a prefix has ended early, this one ends there at the latest, and so skips no lock.
    LockView::first_page(locks.into_iter().take(page.limit))
}

#[cfg(test)]
mod tests {
    use tenure_core::{LockName, Machine};

    use super::*;

    fn page(sort: Sort) -> Page<'static> {
        Page { sort, ..Page::by_name("", "", 3) }
    }

    fn lock(name: &str, queue_length: usize) -> LockView {
        let name = LockName::new(name).expect("it is a name");
        LockView { queue_length, ..Machine::new().lock(&name) }
    }

    #[test]
    fn several_prefixes_make_one_page_in_its_order() {
        let pages = || vec![vec![lock("a1", 1), lock("a2", 9)], vec![lock("b1", 5), lock("b2", 0)]];
        let names = |sort| {
            let locks = merged(&page(sort), pages()).into_iter();
            locks.map(|lock| lock.name.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(names(Sort::Name), ["a1", "a2", "b1"]);
        assert_eq!(names(Sort::Waiters), ["a2", "b1", "a1"]);
    }
}
