import csv
import io
from datetime import timedelta

from django.core.mail import send_mail
from django.utils import timezone
from pilgrimage import DeadJob
from pilgrimage.django import app

from .forms import ContactForm
from .models import Contact


def mark_unreachable(dead: DeadJob) -> None:
    Contact.objects.filter(id=dead.arguments["contact_id"]).update(unreachable_since=timezone.now())


@app.task(retries=5, backoff="10s", on_dead=mark_unreachable)
def welcome(contact_id: int) -> None:
    contact = Contact.objects.get(id=contact_id)
    send_mail("Welcome", f"Hello, {contact.name}!", "list@example.com", [contact.email])


@app.task(timeout="5m")
def export() -> str:
    output, total = io.StringIO(), Contact.objects.count()
    writer = csv.writer(output)
    for done, row in enumerate(Contact.objects.order_by("email").values_list("email", "name")):
        if done % 100 == 0:
            app.current_job().progress({"done": done, "total": total})
        writer.writerow(row)
    return output.getvalue()


@app.task
def import_contact(email: str, name: str) -> None:
    """Skips an address that is invalid or known, so a job that runs twice does no harm."""
    if (form := ContactForm({"email": email, "name": name})).is_valid():
        form.save()


@app.task(cron="0 3 * * *")
def prune() -> None:
    Contact.objects.filter(unreachable_since__lt=timezone.now() - timedelta(days=30)).delete()
