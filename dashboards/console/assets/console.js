// Keeps a page current, marks it as stale when that fails, and switches the theme. Every page also works without this script.
"use strict";

(() => {
  /** A response that takes longer counts as a lost connection. */
  const RESPONSE_MS_MAX = 8000;
  /** A page without updates of its own is marked as stale at this age. */
  const SNAPSHOT_MS_MAX = 10 * 60 * 1000;
  const root = document.documentElement;

  function restoreTheme() {
    try {
      root.dataset.theme = localStorage.getItem("towpath-theme") ?? "";
    } catch {
      // The browser denies storage, so the system's theme applies.
    }
  }

  function isDark() {
    return root.dataset.theme ? root.dataset.theme === "dark" : matchMedia("(prefers-color-scheme: dark)").matches;
  }

  /** @param {HTMLElement} button */
  function offerTheme(button) {
    const label = () => (button.textContent = isDark() ? "Light theme" : "Dark theme");
    button.addEventListener("click", () => {
      root.dataset.theme = isDark() ? "light" : "dark";
      label();
      try {
        localStorage.setItem("towpath-theme", root.dataset.theme);
      } catch {
        // The choice then lasts for this page only.
      }
    });
    matchMedia("(prefers-color-scheme: dark)").addEventListener("change", label);
    label();
    button.hidden = false;
  }

  /** @param {string} reason Why the page is stale; empty if it is current. */
  function markStale(reason) {
    root.classList.toggle("outdated", reason !== "");
    const banner = document.getElementById("connection");
    const text = reason && `${reason} The figures on this page are stale.`;
    if (banner && banner.textContent !== text) banner.textContent = text;
  }

  /** @param {Node} node */
  function keyOf(node) {
    return node instanceof Element ? `${node.nodeName} ${node.getAttribute("data-key") ?? ""}` : node.nodeName;
  }

  /**
   * Makes `shown` equal to `fresh` in place, so that the focus, typed text, open folds and scroll positions stay. An element is
   * reused only for one with the same key: a button never turns into another under the keyboard's focus.
   * @param {Node} shown
   * @param {Node} fresh
   */
  function update(shown, fresh) {
    if (!(shown instanceof Element && fresh instanceof Element)) {
      if (shown.nodeValue !== fresh.nodeValue) shown.nodeValue = fresh.nodeValue;
      return;
    }
    if (shown.hasAttribute("data-keep")) return;
    if (shown instanceof HTMLDetailsElement) fresh.toggleAttribute("open", shown.open);
    for (const name of shown.getAttributeNames()) if (!fresh.hasAttribute(name)) shown.removeAttribute(name);
    for (const { name, value } of fresh.attributes) if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);

    const unused = [...shown.childNodes];
    const wanted = [...fresh.childNodes].map((child) => {
      const key = keyOf(child);
      const index = unused.findIndex((other) => keyOf(other) === key);
      const [reused] = index < 0 ? [] : unused.splice(index, 1);
      if (reused) update(reused, child);
      return reused ?? child;
    });
    for (const child of unused) child.remove();
    wanted.forEach((child, index) => {
      if (shown.childNodes[index] !== child) shown.insertBefore(child, shown.childNodes[index] ?? null);
    });
  }

  /**
   * @param {HTMLElement} main
   * @returns {Promise<string>} Why the page could not be updated; empty if it was.
   */
  async function refresh(main) {
    try {
      const response = await fetch(location.href, { redirect: "manual", signal: AbortSignal.timeout(RESPONSE_MS_MAX) });
      if (response.type === "opaqueredirect") return "Your session has ended. Reload the page to log in.";
      if (!response.ok) return `The linking service responds with status ${response.status}.`;
      const page = new DOMParser().parseFromString(await response.text(), "text/html");
      const fresh = page.getElementById("main");
      if (!fresh) return "The response is not a page of the console.";
      const focused = document.activeElement;
      update(main, fresh);
      // Moving an element takes its focus.
      if (focused instanceof HTMLElement && focused.isConnected && focused !== document.activeElement) {
        focused.focus({ preventScroll: true });
      }
      document.title = page.title;
      return "";
    } catch {
      return "The linking service does not respond.";
    }
  }

  /** @param {HTMLElement} main */
  function keepCurrent(main) {
    const PAUSED = "Updates are paused.";
    let isPaused = false;
    let updatedAt = Date.now();
    main.addEventListener("click", ({ target }) => {
      if (!(target instanceof HTMLElement) || target.id !== "freeze") return;
      isPaused = !isPaused;
      target.textContent = isPaused ? "Resume updates" : "Pause updates";
      if (isPaused) markStale(PAUSED);
    });
    // A hidden tab does not poll, and the clock of a sleeping computer jumps.
    const markIfOld = () => {
      const ageMs = Date.now() - updatedAt;
      if (root.classList.contains("outdated")) return;
      if (Number(main.dataset.refreshMs) > 0) {
        if (ageMs > 2 * RESPONSE_MS_MAX) markStale("Reconnecting.");
      } else if (ageMs > SNAPSHOT_MS_MAX && main.querySelector(".clock")) {
        markStale("This page is more than 10 minutes old. Reload it.");
      }
    };
    document.addEventListener("visibilitychange", markIfOld);
    const poll = async () => {
      markIfOld();
      if (Number(main.dataset.refreshMs) > 0 && !isPaused && !document.hidden) {
        const problem = await refresh(main);
        if (!problem) updatedAt = Date.now();
        markStale(isPaused ? PAUSED : problem);
      }
      setTimeout(poll, Number(main.dataset.refreshMs) || 5000);
    };
    setTimeout(poll, Number(main.dataset.refreshMs) || 5000);
  }

  restoreTheme();
  root.classList.add("scripted");
  document.addEventListener("DOMContentLoaded", () => {
    const [theme, main] = [document.getElementById("theme"), document.getElementById("main")];
    if (theme) offerTheme(theme);
    if (main) keepCurrent(main);
  });
})();
