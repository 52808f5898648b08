//! The frame and the lists on a narrow screen.

use pannier_kit::TestAgent;

use crate::{browser, script};

/// The words of `main` that are spread over two lines. IDs and commands may break anywhere.
const BROKEN_WORDS: &str = "{
    const texts = document.createTreeWalker(document.querySelector('main'), NodeFilter.SHOW_TEXT), broken = [];
    while (texts.nextNode()) {
        if (texts.currentNode.parentElement.closest('code, pre')) continue;
        for (const word of texts.currentNode.data.matchAll(/[A-Za-z]+/g)) {
            const range = new Range();
            range.setStart(texts.currentNode, word.index);
            range.setEnd(texts.currentNode, word.index + word[0].length);
            if (range.getClientRects().length > 1) broken.push(word[0]);
        }
    }
    broken.join() }";

#[test]
fn the_navigation_is_one_bar_and_words_stay_whole() {
    let Some(mut browser) = browser() else { return };
    let agent = TestAgent::start();
    agent.run_job(&script("web", 1, "sleep 1000"));
    browser.resize(360, false);
    browser.open(&format!("{}/ui/events", agent.address()));

    // The count appears without a reload.
    agent.run_job(&script("notifications", 1, "exit 3"));
    browser.wait("the count in the bar", "document.querySelector('.menu').innerText.includes('1 job failing')");
    browser.wait("the event", "document.querySelector('.timeline').innerText.includes('Terminated')");
    assert_eq!(browser.evaluate("document.querySelector('.side').offsetHeight"), 48);
    assert_eq!(browser.evaluate(BROKEN_WORDS), "");

    browser.evaluate("document.querySelector('.menu summary').click()");
    assert_eq!(browser.evaluate("document.querySelector('.side a[href=\"/ui/clients\"]').offsetHeight"), 44);
    browser.follow("document.querySelector('.side a[href=\"/ui/clients\"]').click()");
    assert_eq!(browser.evaluate(BROKEN_WORDS), "");
    let tops = "new Set([...document.querySelectorAll('main td[data-label]')].map((cell) => cell.getBoundingClientRect().top)).size";
    assert_eq!(browser.evaluate(tops), 1, "processor, memory and disk stay side by side");

    // An action is a dialog within the screen.
    browser.follow("document.querySelector('main tbody a').click()");
    browser.evaluate("document.querySelector('.action summary').click()");
    let is_inside =
        "((form) => form.left >= 0 && form.right <= innerWidth)(document.querySelector('.action[open] form').getBoundingClientRect())";
    assert_eq!(browser.evaluate(is_inside), true);
    browser.press("Escape");
    assert_eq!(browser.evaluate("document.querySelectorAll('.action[open]').length"), 0);
}
