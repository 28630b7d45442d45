"""Records a page's toasts, which disappear sooner than a busy machine may look for them."""

from tests.support.cluster.processes import RESPONSE_SECONDS
from tests.support.waiting import eventually

_RECORD = """() => {
  const region = document.getElementById("toasts");
  window.shownToasts = [];
  new MutationObserver(() => {
    const visible = [...region.children].filter((each) => each.checkVisibility());
    window.shownToasts.push(...visible.map((each) => each.textContent));
  }).observe(region, { childList: true });
}"""


def record_toasts(page):
    """Return a function that waits until a toast with a text has appeared since this call."""

    def expect_toast(text):
        def has_appeared():
            return any(text in each for each in page.evaluate("window.shownToasts"))

        eventually(f"a toast says {text!r}", has_appeared, RESPONSE_SECONDS)

    page.evaluate(_RECORD)
    return expect_toast
