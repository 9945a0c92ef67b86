// The login of `flaredb console`. Its link has a code, which is exchanged for a token. The token is kept in
// localStorage, which belongs to one port; a cookie would be sent to every server on this machine.

const codeInAddress = () => new URLSearchParams(location.hash.slice(1)).get("login");

/** The header with the token; none on PD's own console. */
export function authorization() {
  try {
    const token = localStorage.getItem("token");
    return token ? { Authorization: `Bearer ${token}` } : {};
  } catch {
    return {}; // the browser's settings forbid storage
  }
}

const code = codeInAddress();
if (code) {
  history.replaceState(null, "", location.pathname);
  const headers = { ...authorization(), "Content-Type": "application/octet-stream" };
  const answer = await fetch("login", { method: "POST", headers, body: code }).catch(() => null);
  if (answer?.status === 200) {
    localStorage.setItem("token", await answer.text());
  }
}
addEventListener("hashchange", () => codeInAddress() && location.reload());
