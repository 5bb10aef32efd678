const form = document.forms[0];

form.onsubmit = async (event) => {
  event.preventDefault();
  const fields = Object.fromEntries(new FormData(form));
  try {
    const response = await fetch(`/api/auth/${event.submitter?.getAttribute("value")}`, {
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify({ ...fields, name: fields.username }),
    });
    // With a session, this page redirects to the application.
    if (response.ok) location.reload();
    else form.error.value = (await response.json()).message;
  } catch {
    form.error.value = "The server is unavailable. Try again.";
  }
};
