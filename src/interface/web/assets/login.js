// A login needs https. On a page that came without it, a link to the same address with https replaces the forms.
if (location.protocol === "http:") {
  const notice = document.getElementById("unencrypted"), link = notice.querySelector("a");
  link.href = location.href.replace("http:", "https:");
  link.textContent = `https://${location.host}${location.pathname}`;
  notice.parentElement.replaceChildren(document.querySelector("h1"), notice);
  notice.hidden = false;
}
